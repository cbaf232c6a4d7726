//! The guest as `quorate init` sets it up: from an image, a firmware or a file of settings, and from the options that go with them.

use std::path::{Path, PathBuf};

use diskimage::Slice;
use quorate_guest::import::{Devices, Difference, Source, complete_pc};
use quorate_guest::settings::{guest_keys, path_text, read_guest};
use toml::{Table, Value};

use crate::report::note;
use crate::{Exit, Failure, import};

/// What the machine runs: an `image`, the keys in the file `guest`, or a `firmware` alone.
#[derive(Default)]
pub struct NewGuest {
    pub image: Option<PathBuf>,
    pub backing: Vec<PathBuf>,
    pub guest: Option<PathBuf>,
    pub firmware: Option<PathBuf>,
    pub devices: Option<Devices>,
    pub allows_host_files: bool,
    /// In MiB.
    pub ram: Option<u64>,
    pub cpus: Option<u8>,
    /// Keys, or files with them.
    pub ssh_key: Vec<String>,
}

impl NewGuest {
    /// `[guest]` with absolute paths for a machine with so many `nics`, and the image, so that it stays unpacked.
    /// `small_host` names a node whose host has no x86-64-v3.
    pub fn keys<'a>(
        &self,
        nics: usize,
        small_host: impl FnOnce() -> Option<&'a str>,
    ) -> Result<(Table, Option<Slice>), Failure> {
        let unpacked = self
            .image
            .as_deref()
            .map(import::hold)
            .transpose()
            .map_err(at("--image"))?;
        let mut keys = match (&self.image, &self.guest, &self.firmware) {
            (Some(image), ..) => self.of_image(image, nics).map_err(at("--image"))?,
            (_, Some(file), _) => existing(file)
                .and_then(|_| Ok(read_guest(file)?))
                .map_err(at("--guest"))?,
            (.., firmware) => microcontroller(&firmware.clone().unwrap_or_default())?,
        };
        keys.extend(
            self.ram
                .map(|mb| ("ram_mb".to_owned(), i64::try_from(mb).unwrap_or(i64::MAX).into())),
        );
        keys.extend(self.cpus.map(|count| ("cpus".to_owned(), count.into())));
        for given in &self.ssh_key {
            let told = keys.entry("cloud_init").or_insert(Table::new().into());
            let told = told.as_table_mut().ok_or(Failure::new(
                Exit::Config,
                "--guest: cloud_init is not a table",
                "write [guest.cloud_init]",
            ))?;
            let mut all = match told.remove("ssh_keys") {
                Some(Value::Array(all)) => all,
                one => Vec::from_iter(one),
            };
            all.extend(ssh_keys(given).map_err(at("--ssh-key"))?);
            told.insert("ssh_keys".to_owned(), all.into());
        }
        let has_chosen_cpu = self.image.is_none() && keys.contains_key("cpu");
        complete_pc(&mut keys);
        if let Some(cpu) = keys.get_mut("cpu").filter(|_| !has_chosen_cpu)
            && let Some(node) = small_host()
        {
            *cpu = machine::CpuModel::V2.to_string().into();
            super::processor::tell_of(node);
        }
        keys.entry("on_power_off").or_insert("start-after-outage".into());
        Ok((keys, unpacked))
    }

    fn of_image(&self, image: &Path, nics: usize) -> Result<Table, Failure> {
        let source = Source {
            file: image.to_owned(),
            backing: self.backing.clone(),
            firmware: self.firmware.clone(),
            devices: self.devices,
            allows_host_files: self.allows_host_files,
        };
        let proposal = import::look_at(&source)?.guest?.with_nics(nics);
        for difference in proposal.differences() {
            match difference {
                Difference::Memory { .. } if self.ram.is_some() => {}
                Difference::Cpus { .. } if self.cpus.is_some() => {}
                _ => note(format!("warning: the appliance has {difference}")),
            }
        }
        for choice in proposal.choices() {
            note(format!("note: the guest gets {choice}"));
        }
        for advice in proposal.advice() {
            note(format!("warning: {advice}"));
        }
        Ok(guest_keys(image, &proposal.to_string())?)
    }

    /// The option that is behind a message about the guest, which may begin with a key.
    pub fn option(&self, message: &str) -> &'static str {
        match message.split(':').next().unwrap_or_default() {
            "guest.ram_mb" if self.ram.is_some() => "--ram",
            "guest.cpus" | "guest.cpus_max" if self.cpus.is_some() => "--cpus",
            "guest.cloud_init" | "guest.cloud_init.ssh_keys" if !self.ssh_key.is_empty() => "--ssh-key",
            _ if self.guest.is_some() => "--guest",
            file if self
                .firmware
                .as_ref()
                .is_some_and(|it| self.image.is_none() || Path::new(file).ends_with(it)) =>
            {
                "--firmware"
            }
            _ => "--image",
        }
    }
}

/// Puts `option` before a failure's text.
pub fn at(option: &str) -> impl Fn(Failure) -> Failure {
    move |failure| Failure::new(failure.exit, format!("{option}: {}", failure.what()), failure.fix())
}

fn existing(file: &Path) -> Result<PathBuf, Failure> {
    let found = file.metadata().and_then(|_| std::path::absolute(file));
    found.map_err(|error| Failure::io(&error, format!("{}: {error}", file.display()), "name a readable file"))
}

/// `[guest]` for the Cortex-M0 board.
pub fn microcontroller(firmware: &Path) -> Result<Table, Failure> {
    let firmware = existing(firmware).map_err(at("--firmware"))?;
    let keys = [("board", "mps2-an385"), ("firmware", &path_text(&firmware))];
    Ok(keys
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value.into()))
        .collect())
}

fn ssh_keys(given: &str) -> Result<Vec<Value>, Failure> {
    let wrong = |what: String| Failure::new(Exit::Usage, what, "name a file like ~/.ssh/id_ed25519.pub");
    let text = match given.contains(" AAAA") || given.contains("\tAAAA") || given.contains("PRIVATE KEY") {
        true => given.to_owned(),
        false => quorate_host::text::read(Path::new(given)).map_err(|error| wrong(format!("{given}: {error}")))?,
    };
    if text.contains("BEGIN SSH2 PUBLIC KEY") {
        return Err(Failure::new(
            Exit::Usage,
            format!("{given} is in PuTTY's format"),
            "convert it with `ssh-keygen -i -f FILE`",
        ));
    }
    let keys = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    Some(Vec::from_iter(keys.map(Value::from)))
        .filter(|keys| !keys.is_empty())
        .ok_or_else(|| wrong(format!("{given} holds no key")))
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn a_small_host_gives_a_pc_the_smaller_processor_unless_the_user_has_chosen() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("pc.rom"), [0; 1 << 16]).unwrap();
        let cpu = |line: &str, small_host: Option<&'static str>| {
            let (file, mut new) = (folder.path().join("guest.toml"), NewGuest::default());
            let text = format!("board = \"pc-x86-64\"\nram_mb = 64\nfirmware = \"pc.rom\"\n{line}");
            std::fs::write(new.guest.insert(file), text).unwrap();
            new.keys(1, || small_host).unwrap().0["cpu"].to_string()
        };
        assert_eq!(cpu("", None), "\"x86-64-v3\"");
        assert_eq!(cpu("", Some("b")), "\"x86-64-v2\"");
        assert_eq!(cpu("cpu = \"x86-64-v3\"", Some("b")), "\"x86-64-v3\"");
    }
}
