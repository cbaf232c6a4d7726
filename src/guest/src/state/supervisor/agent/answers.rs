//! What is kept of the agent's answers. They are a guest's text, so each part is cut to a limit, and none can control a terminal.

use std::net::IpAddr;

use quorate_history::Text;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Of addresses, and of file systems.
const ITEMS_MAX: usize = 16;
const TEXT_BYTES_MAX: usize = 128;

/// What the agent has said.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentView {
    /// It has answered lately.
    pub is_running: bool,
    /// The guest's own name.
    pub host_name: Option<Text>,
    /// Without those of the loopback interface and of links.
    pub addresses: Vec<IpAddr>,
    /// Those on its disks.
    pub file_systems: Vec<FileSystem>,
    /// How many trims have ended.
    pub trims: u64,
    /// The last one.
    pub trimmed: Option<Trimmed>,
}

/// One that the guest has mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystem {
    /// As in `/var` or `C:\`.
    pub mount_point: Text,
    /// As in `ext4`.
    pub kind: Text,
    /// What its files take.
    pub used_bytes: u64,
    /// That, and what is free.
    pub total_bytes: u64,
}

/// How a trim has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trimmed {
    /// The file systems say that they have discarded so many bytes.
    Bytes(u64),
    /// None was trimmed.
    Failed(Text),
}

/// The value of an answer, or its error.
pub(super) fn parse(line: &[u8]) -> Result<Value, Text> {
    let mut answer: Value = serde_json::from_slice(line).unwrap_or_default();
    match answer.get_mut("return") {
        Some(value) => Ok(value.take()),
        None => Err(text(&answer["error"]["desc"]).unwrap_or("the agent's answer cannot be read".into())),
    }
}

fn text(value: &Value) -> Option<Text> {
    let whole = value.as_str()?;
    Some(whole[..whole.floor_char_boundary(TEXT_BYTES_MAX)].into())
}

fn items(value: &Value) -> impl Iterator<Item = &Value> + Clone {
    value.as_array().into_iter().flatten()
}

impl Trimmed {
    pub(super) fn of(answer: Result<Value, Text>) -> Trimmed {
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => return Trimmed::Failed(why),
        };
        let paths = items(&answer["paths"]);
        match paths.clone().find_map(|path| text(&path["error"])) {
            // A read-only or FAT file system fails beside those that matter.
            Some(why) if paths.clone().all(|path| !path["error"].is_null()) => Trimmed::Failed(why),
            _ => Trimmed::Bytes(
                paths
                    .filter_map(|it| it["trimmed"].as_u64())
                    .fold(0, u64::saturating_add),
            ),
        }
    }
}

impl AgentView {
    pub(super) fn without_facts(&self) -> AgentView {
        AgentView {
            trims: self.trims,
            trimmed: self.trimmed.clone(),
            ..AgentView::default()
        }
    }

    pub(super) fn end_trim(&mut self, trimmed: Trimmed) {
        (self.trims, self.trimmed) = (self.trims.wrapping_add(1), Some(trimmed));
    }

    pub(super) fn read_name(&mut self, answer: &Value) {
        self.host_name = text(&answer["host-name"]);
    }

    pub(super) fn read_interfaces(&mut self, answer: &Value) {
        let all = items(answer).flat_map(|interface| items(&interface["ip-addresses"]));
        let is_shown = |address: &IpAddr| match address {
            IpAddr::V4(address) => !address.is_loopback() && !address.is_link_local(),
            IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
        };
        let addresses = all.filter_map(|it| it["ip-address"].as_str()?.parse().ok());
        self.addresses = addresses.filter(is_shown).take(ITEMS_MAX).collect();
    }

    pub(super) fn read_file_systems(&mut self, answer: &Value) {
        let read = |it: &Value| {
            Some(FileSystem {
                mount_point: text(&it["mountpoint"])?,
                // Each snap is one, and is always full.
                kind: text(&it["type"]).filter(|_| it["type"] != "squashfs")?,
                used_bytes: it["used-bytes"].as_u64()?,
                total_bytes: it["total-bytes"].as_u64()?,
            })
        };
        self.file_systems = items(answer).filter_map(read).take(ITEMS_MAX).collect();
    }

    pub(super) fn texts(&self) -> impl Iterator<Item = &Text> {
        let why = self.trimmed.iter().filter_map(|it| match it {
            Trimmed::Failed(why) => Some(why),
            Trimmed::Bytes(_) => None,
        });
        let of_file_systems = self.file_systems.iter().flat_map(|it| [&it.mount_point, &it.kind]);
        self.host_name.iter().chain(of_file_systems).chain(why)
    }

    pub(super) fn is_sound(&self) -> bool {
        self.addresses.len().max(self.file_systems.len()) <= ITEMS_MAX
            && self.texts().all(|text| text.to_string().len() <= TEXT_BYTES_MAX)
    }
}
