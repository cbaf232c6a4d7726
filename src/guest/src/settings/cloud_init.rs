//! `[guest.cloud_init]` of `cluster.toml`: what cloud-init does in the guest when it boots for the first time.
//!
//! `docs/reference/settings.md` describes the keys.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::ConfigError;
use super::error::Source;
pub use super::user_data::check_user_data;

/// The kernel's limit (HOST_NAME_MAX).
const HOST_NAME_BYTES_MAX: usize = 64;

/// What cloud-init is told, checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CloudInit {
    /// The guest's name.
    pub host_name: String,
    /// Who may log in as the image's own user.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ssh_keys: Vec<String>,
    /// What else is to be done, as text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_data: Option<String>,
    /// The same as a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_data_file: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CloudInitTable {
    host_name: Option<Spanned<String>>,
    #[serde(default)]
    ssh_keys: Vec<Spanned<String>>,
    user_data: Option<Spanned<String>>,
    user_data_file: Option<Spanned<PathBuf>>,
}

pub(super) fn resolve(source: &Source, table: CloudInitTable, machine: &str) -> Result<CloudInit, ConfigError> {
    let host_name = match &table.host_name {
        None => machine.trim_matches('-').to_owned(),
        Some(name) if is_host_name(name.get_ref()) => name.get_ref().clone(),
        Some(name) => {
            let what = format!("{:?} is not a host name", name.get_ref());
            let fix = format!("use up to {HOST_NAME_BYTES_MAX} of a-z, 0-9, - and .");
            return Err(source.wrong(name, "guest.cloud_init.host_name", what, fix));
        }
    };
    for key in &table.ssh_keys {
        check_ssh_key(key.get_ref()).map_err(|what| {
            let fix = "write the line of a file like ~/.ssh/id_ed25519.pub";
            source.wrong(key, "guest.cloud_init.ssh_keys", what, fix)
        })?;
    }
    if let (Some(_), Some(file)) = (&table.user_data, &table.user_data_file) {
        let (key, what) = ("guest.cloud_init.user_data_file", "is set together with user_data");
        return Err(source.wrong(file, key, what, "keep one of them"));
    }
    Ok(CloudInit {
        host_name,
        ssh_keys: table.ssh_keys.into_iter().map(Spanned::into_inner).collect(),
        user_data: table.user_data.map(Spanned::into_inner),
        user_data_file: table.user_data_file.map(|path| source.relative(path.get_ref())),
    })
}

/// RFC 1123, 2.1.
fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !label.is_empty() && label.bytes().all(allowed) && !label.starts_with('-') && !label.ends_with('-')
    };
    name.len() <= HOST_NAME_BYTES_MAX && name.split('.').all(is_label)
}

/// A line of sshd(8), AUTHORIZED_KEYS FILE FORMAT: the key itself repeats its type.
fn check_ssh_key(line: &str) -> Result<(), &'static str> {
    if line.contains("PRIVATE KEY") {
        return Err("is a private key, which must stay with its owner");
    }
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let is_key = |pair: &[&str]| {
        let key = STANDARD.decode(pair[1]).unwrap_or_default();
        let (length, kind) = (pair[0].len() as u32, pair[0].as_bytes());
        key.starts_with(&length.to_be_bytes()) && key[4..].starts_with(kind) && is_whole_key(pair[0], &key)
    };
    match line.chars().any(|it| it.is_control() && it != '\t') || !words.windows(2).any(is_key) {
        true => Err("is not an SSH public key"),
        false => Ok(()),
    }
}

/// A key is a row of fields, each after its length (RFC 4253, 6.6; RFC 5656, 3.1; RFC 8709, 4). Other types are not judged.
fn is_whole_key(kind: &str, key: &[u8]) -> bool {
    let fields = match kind {
        "ssh-ed25519" => 2,
        "ssh-rsa" | "ecdsa-sha2-nistp256" | "ecdsa-sha2-nistp384" | "ecdsa-sha2-nistp521" => 3,
        _ => return true,
    };
    let rest = (0..fields).try_fold(key, |rest, _| {
        let (length, rest) = rest.split_first_chunk()?;
        rest.get(u32::from_be_bytes(*length) as usize..)
    });
    rest.is_some_and(<[u8]>::is_empty)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_in_user_data_are_found_with_their_line() {
        for good in [
            "#cloud-config\n",
            "#cloud-config\npackages: [curl]\nusers:\n- name: a\n  groups: [b]\n- default\nruncmd:\n- [a, b]\nwrite_files: []\n",
            "#!/bin/sh\necho: [",
            "## template: jinja\n#cloud-config\n{{ x }}",
        ] {
            assert_eq!(check_user_data(good), Ok(()), "{good}");
        }
        for (bad, what) in [
            ("\u{feff}#cloud-config\n", "BOM"),
            ("packages: [curl]", "starts with neither"),
            ("# cloud-config\npackages: [curl]", "starts with neither"),
            ("#cloud-config\npackages: [curl\nruncmd: []\n", "line "),
            ("#cloud-config\nusers:\n\t- a\n", "line 3"),
            ("#cloud-config\n- curl\n", "line 2: not a list of keys"),
            ("#cloud-config\ncurl\n", "line 2: not a list of keys"),
        ] {
            let error = check_user_data(bad).expect_err(bad);
            assert!(error.contains(what), "{bad:?}: {error}");
        }
    }

    #[test]
    fn a_key_says_twice_what_it_is() {
        let key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPV0d6QfHYwbnDU5s5Xzq0bX0t9uGH1fHuGo9aXzEx1T";
        for good in [key, &format!("{key} alice@example"), &format!("no-pty {key}")] {
            assert_eq!(check_ssh_key(good), Ok(()));
        }
        for bad in [
            "",
            "alice",
            &key.replace("ssh-ed25519", "ssh-rsa"),
            &format!("{key}\n{key}"),
            &key[..20],
            &key[..32],
            &key[..key.len() - 4],
        ] {
            assert!(check_ssh_key(bad).is_err(), "{bad}");
        }
        assert!(check_ssh_key("-----BEGIN OPENSSH PRIVATE KEY-----").is_err_and(|what| what.contains("private key")));
        assert!(is_host_name("a.example") && !is_host_name("a..b") && !is_host_name("-a") && !is_host_name("a b"));
    }
}
