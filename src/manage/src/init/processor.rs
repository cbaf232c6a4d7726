//! The processor model of a new PC: the one that its slowest host runs fastest.

use std::net::SocketAddr;

use machine::CpuModel;

use crate::report::note;
use crate::ssh::Ssh;

/// The first of the `nodes` whose host has no x86-64-v3. Only `ssh` tells of other hosts than the one of the node `here`.
pub(super) fn small_host<'a>(nodes: &'a [(String, SocketAddr)], here: &str, ssh: Option<&Ssh>) -> Option<&'a str> {
    let is_small = |(name, address): &&(String, SocketAddr)| match name == here {
        true => machine::fastest_model(&machine::host_processor()) != CpuModel::V3,
        false => ssh
            .and_then(|_| Ssh::cpuinfo(address.ip()))
            .is_some_and(|it| model_of(&it) == Some(CpuModel::V2)),
    };
    nodes.iter().find(is_small).map(|(name, _)| name.as_str())
}

/// `None`: this is no text of /proc/cpuinfo.
fn model_of(cpuinfo: &str) -> Option<CpuModel> {
    let is_list = |line: &&str| line.starts_with("flags") || line.starts_with("Features");
    let flags = cpuinfo.lines().find(is_list)?.split_whitespace();
    let flags = Vec::from_iter(flags.map(|flag| if flag == "abm" { "lzcnt" } else { flag }));
    Some(machine::fastest_model(&flags))
}

pub(super) fn tell_of(small_host: &str) {
    note(format!(
        "note: the guest's processor is x86-64-v2, because the host of node {small_host} would have to emulate x86-64-v3. For a system \
         that needs x86-64-v3, such as RHEL 10, change `cpu` with `quorate config edit`"
    ));
}

#[cfg(test)]
mod test {
    use super::*;

    #[test]
    fn the_model_follows_the_flags_of_a_host() {
        let of = |flags: &str| model_of(&format!("Welcome!\nprocessor\t: 0\n{flags}\nbugs\t\t: avx2\n"));
        let n5105 = "flags\t\t: fpu sse4_2 movbe popcnt aes pclmulqdq";
        assert_eq!(of(n5105), Some(CpuModel::V2));
        let proxmox_v3 = "flags\t\t: fma movbe aes avx f16c abm bmi1 avx2 bmi2";
        assert_eq!(of(proxmox_v3), Some(CpuModel::V3));
        assert_eq!(of("Features\t: fp asimd aes"), Some(CpuModel::V2));
        assert_eq!(of("This account is currently not available."), None);
    }
}
