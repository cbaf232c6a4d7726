//! The disk from which cloud-init learns what to do (its data source "NoCloud"): a small FAT volume with the label CIDATA.
//!
//! Every node makes it by itself, so its bytes follow from the settings alone.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

use diskimage::{Compression, VOLUME_BYTES_MAX};
use machine::disk::Disk;

use super::images::{unreadable, unusable};
use super::opener::{Opener, read_start};
use crate::settings::cloud_init::check_user_data;
use crate::settings::{CloudInit, Cluster, ConfigError, Mode};

const LABEL: &[u8; 11] = b"CIDATA     ";
/// What user data is if there is none: cloud-init wants the file.
const NOTHING: &str = "#cloud-config\n{}\n";
/// What to do about user data that does not fit.
const TOO_LONG: &str = "have the guest download large files instead";

/// The disks for `cluster`'s guest if it began with no NIC, with one, and so on; and why cloud-init would drop their user data.
pub(super) fn disks(opener: &dyn Opener, cluster: &Cluster) -> Result<(Vec<Disk>, Option<ConfigError>), ConfigError> {
    let Some(told) = &cluster.guest.cloud_init else {
        return Ok((Vec::new(), None));
    };
    let (path, user_data) = match (&told.user_data, &told.user_data_file) {
        (None, Some(path)) => (path.as_path(), read(opener, path)?),
        (text, _) => (
            Path::new("guest.cloud_init.user_data"),
            text.as_deref().unwrap_or(NOTHING).to_owned(),
        ),
    };
    let disks = (0..=cluster.guest.macs.len()).map(|nics| volume(told, &user_data, &network(cluster, nics)));
    let objection = check_user_data(&user_data).map_err(|what| unusable(path, what, "correct the text"));
    Ok((disks.collect::<Result<_, _>>()?, objection.err()))
}

fn volume(told: &CloudInit, user_data: &str, network: &str) -> Result<Disk, ConfigError> {
    let meta_data = meta_data(told, user_data);
    let files = [
        ("meta-data", meta_data.as_bytes()),
        ("user-data", user_data.as_bytes()),
        ("network-config", network.as_bytes()),
    ];
    let volume = diskimage::volume(LABEL, &files).ok_or_else(|| {
        let path = told.user_data_file.clone().unwrap_or_else(|| "guest.cloud_init".into());
        let what = format!(
            "with {} bytes too long for cloud-init's disk of {VOLUME_BYTES_MAX}",
            user_data.len()
        );
        unusable(&path, what, TOO_LONG)
    })?;
    Ok(Disk::from_bytes(volume, true))
}

/// Reads no more user data than could fit: a device may have no end.
fn read(opener: &dyn Opener, path: &Path) -> Result<String, ConfigError> {
    let bounded = |stream: &mut dyn Read| {
        let mut bytes = Vec::new();
        stream
            .take(VOLUME_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
            .map(|_| bytes)
    };
    let unpack = |bytes: Vec<u8>| match Compression::of(&bytes) {
        Some(compression) => bounded(&mut compression.reader(&bytes)?),
        None => Ok(bytes),
    };
    let bytes = match opener.open(path) {
        Err(error) if error.kind() == ErrorKind::InvalidInput => {
            File::open(path).and_then(|mut pipe| bounded(&mut pipe))
        }
        file => file.and_then(|file| read_start(&*file, VOLUME_BYTES_MAX as u64 + 1)),
    };
    let bytes = bytes
        .and_then(unpack)
        .map_err(|error| unreadable(path, error, "name a readable file as guest.cloud_init.user_data_file"))?;
    if bytes.len() > VOLUME_BYTES_MAX {
        let what = format!("too long for cloud-init's disk of {VOLUME_BYTES_MAX} bytes");
        return Err(unusable(path, what, TOO_LONG));
    }
    quorate_host::text::decode(&bytes).map_err(|error| unusable(path, error.to_string(), "save it as UTF-8"))
}

/// cloud-init does its work again when `instance-id` changes: it follows from what is to be done, so a fork of the machine does not.
fn meta_data(told: &CloudInit, user_data: &str) -> String {
    let mut hasher = blake3::Hasher::new_derive_key("quorate cloud-init instance 1");
    let keys = told.ssh_keys.iter().map(String::as_str);
    for part in [told.host_name.as_str(), user_data].into_iter().chain(keys) {
        hasher.update(part.as_bytes()).update(b"\0");
    }
    let id = &hasher.finalize().to_hex()[..16];
    let mut text = format!(
        "instance-id: {}\nlocal-hostname: {}\n",
        quoted(id),
        quoted(&told.host_name)
    );
    if !told.ssh_keys.is_empty() {
        text += "public-keys:\n";
    }
    for key in &told.ssh_keys {
        let _ = writeln!(text, "- {}", quoted(key));
    }
    text
}

/// Every card gets its address by DHCP, as from the virtual gateway. On a segment as it is, there may be nobody who gives one.
fn network(cluster: &Cluster, nics: usize) -> String {
    let mut text = "version: 2\nethernets:\n".to_owned();
    for (number, (mac, network)) in cluster.guest.macs.iter().zip(&cluster.networks).take(nics).enumerate() {
        let _ = write!(
            text,
            "  eth{number}:\n    match: {{macaddress: {}}}\n    set-name: eth{number}\n    dhcp4: true\n",
            quoted(&mac.to_string())
        );
        if network.mode == Mode::L2 {
            text += "    optional: true\n";
        }
    }
    text
}

/// A string of JSON is one of YAML, too.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(cluster: &Cluster, nics: usize) -> Result<Option<Disk>, ConfigError> {
        let (disks, objection) = disks(&crate::files::opener::Plain, cluster)?;
        objection.map_or(Ok(disks.get(nics).cloned()), Err)
    }

    #[test]
    fn what_cloud_init_reads_follows_from_the_settings() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("cluster.toml");
        let cluster = |machine: &str, told: &str| {
            let text = format!(
                "machine = \"{machine}\"\nstore = \"sqlite:x\"\nkey_file = \"x\"\n[[node]]\nname = \"a\"\npeer = \"192.0.2.1:7100\"\n\
                 [guest]\nboard = \"virt-arm64\"\nkernel = \"x\"\nmac = [\"02:00:00:00:00:01\", \"02:00:00:00:00:02\"]\n\
                 [guest.cloud_init]\n{told}\n\
                 [[network]]\nguest = \"10.77.0.2/24\"\ngateway = \"10.77.0.1\"\nexternal = [\"203.0.113.10\"]\n\
                 [[network]]\nmode = \"l2\"\n"
            );
            std::fs::write(&file, text).unwrap();
            Cluster::load(&file).unwrap()
        };
        let here = cluster("door", "host_name = \"web\"");
        let expected = "version: 2\nethernets:\n  \
                        eth0:\n    match: {macaddress: \"02:00:00:00:00:01\"}\n    set-name: eth0\n    dhcp4: true\n  \
                        eth1:\n    match: {macaddress: \"02:00:00:00:00:02\"}\n    set-name: eth1\n    dhcp4: true\n    \
                        optional: true\n";
        assert_eq!(network(&here, 2), expected);
        let told = here.guest.cloud_init.as_ref().unwrap();
        let meta = meta_data(told, NOTHING);
        assert!(meta.ends_with("\"\nlocal-hostname: \"web\"\n"), "{meta}");

        let digest = |cluster: &Cluster| disk(cluster, 2).unwrap().expect("it has one").digest;
        // A fork has another name, and must find the same disk.
        assert_eq!(digest(&here), digest(&cluster("fork", "host_name = \"web\"")));
        assert_ne!(digest(&here), digest(&cluster("door", "")));

        let user = folder.path().join("user-data");
        std::fs::write(&user, "#cloud-config\npackages: [").unwrap();
        let refused = disk(&cluster("door", "user_data_file = \"user-data\""), 2).expect_err("no YAML");
        assert!(refused.to_string().contains("user-data: line "), "{refused}");
        std::fs::write(&user, format!("#!{}", " ".repeat(VOLUME_BYTES_MAX))).unwrap();
        assert!(disk(&cluster("door", "user_data_file = \"user-data\""), 2).is_err());
        let endless = disk(&cluster("door", "user_data_file = \"/dev/zero\""), 2);
        assert!(endless.is_err_and(|error| error.to_string().contains("too long")));
    }
}
