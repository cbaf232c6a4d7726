//! Events in words: what has happened, what it means, and what to do.

use crate::event::{Cause, Data, Event, Service, Text};
use crate::units::span;

impl Event {
    /// For an incident it has no text of a guest or a user, so it can be a subject.
    pub(crate) fn headline(&self, host: &Text) -> String {
        match self {
            Event::HostLost => format!("host {host} does not answer"),
            Event::HostSick { .. } => format!("host {host} is sick"),
            Event::NodeDown { .. } => format!("the node on {host} does not serve the guest"),
            Event::MemberDown { .. } => format!("the store member on {host} has a fault"),
            Event::RecorderDown => format!("the recorder on {host} does not answer"),
            Event::Drained => format!("host {host} is drained"),
            Event::DiskFull { .. } => format!("the disk of host {host} is nearly full"),
            Event::Damage { .. } => format!("host {host} has damaged data"),
            Event::ProtectionLost { .. } => "the machine is not protected".into(),
            Event::QuorumLost { .. } => format!("host {host} finds no quorum"),
            Event::Paused { .. } => "the guest is paused".into(),
            Event::GuestPanic { .. } => "the guest has crashed".into(),
            Event::BackupFailed { .. } => format!("a backup on {host} has failed"),
            Event::BackupOverdue { .. } => "a backup is overdue".into(),
            Event::HistoryBegins => "the machine serves, and its history begins".into(),
            Event::Failover { to, .. } => format!("{to} has taken over from {host}"),
            Event::HostBoot { was_shut_down: true } => format!("host {host} has booted"),
            Event::HostBoot { .. } => format!("host {host} has booted after a power failure or a crash"),
            Event::ServiceStart { service } => format!("the {} on {host} starts", service.name()),
            Event::ServiceStop {
                service: Service::Recorder,
            } => format!("host {host} shuts down, or its recorder is stopped"),
            Event::ServiceStop { service } => format!("the {} on {host} is stopped", service.name()),
            Event::Drill => format!("a drill stops host {host}"),
            Event::Repair { data } => format!("host {host} repairs damage in {}", data.name()),
            Event::GuestBoot => "the guest boots".into(),
            Event::GuestOff => "the guest is off".into(),
            Event::GuestReverted => "the guest is reverted to a snapshot".into(),
            Event::Backup { name } => format!("host {host} has made the backup {name}"),
            Event::Command {
                user,
                command,
                arguments,
            } => {
                format!(
                    "{user} runs `{}` on {host}",
                    format!("quorate {command} {arguments}").trim_end()
                )
            }
            Event::CommandFailed { command, exit_code } => {
                format!("`quorate {command}` on {host} has failed with exit code {exit_code}")
            }
            Event::SignedCommand { operator, action } => format!("{operator} {action}"),
            Event::GuestDown => "the guest has turned itself off, and stays off".into(),
            Event::ServiceDown { .. } => "the guest's service is down".into(),
            Event::GuestClock { .. } => "the guest's clock is wrong".into(),
            Event::GuestRestart { .. } => "the guest is restarted".into(),
            Event::Shortage { .. } => format!("host {host} may run out of memory or disk space"),
            Event::Unknown => "a later version of quorate has recorded an event that this version does not know".into(),
        }
    }

    pub(crate) fn sentence(&self, host: &Text) -> String {
        let detail = match self {
            Event::HostSick { why }
            | Event::Damage { why }
            | Event::ProtectionLost { why }
            | Event::Paused { why }
            | Event::GuestPanic { why }
            | Event::ServiceDown { why }
            | Event::GuestClock { why }
            | Event::GuestRestart { why }
            | Event::Shortage { why }
            | Event::BackupFailed { why } => why.to_string(),
            Event::NodeDown { why } => why.to_string().replacen("its node", "the node", 1),
            Event::MemberDown { why } => why.to_string().replacen("its member is", "the member is", 1),
            Event::DiskFull { free_bytes } => format!("{} MiB are free", free_bytes >> 20),
            Event::QuorumLost { misses } if !misses.is_empty() => {
                format!(
                    "it does not reach {}",
                    Vec::from_iter(misses.iter().map(Text::to_string)).join(" and ")
                )
            }
            Event::BackupOverdue { limit_ms } => format!("no backup was created for {}", span(*limit_ms)),
            Event::Failover { cause, silence_ms, .. } => {
                format!(
                    "{host} {}, and the guest got no input for {}",
                    cause.predicate(),
                    span(*silence_ms)
                )
            }
            _ => String::new(),
        };
        let headline = self.headline(host);
        if detail.is_empty() {
            return headline;
        }
        if !detail.contains(": ") && !detail.contains(". ") {
            return format!("{headline}: {detail}");
        }
        // A detail with a colon or several sentences begins a sentence of its own.
        let lead = match self {
            Event::ServiceDown { .. } => "The failed check is ",
            Event::BackupFailed { .. } | Event::GuestPanic { .. } => "The message was: ",
            _ => "",
        };
        let mut detail = format!("{lead}{detail}");
        if let Some(first) = detail.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        format!("{headline}. {detail}")
    }

    /// The end of a condition.
    pub(crate) fn ending(&self, host: &Text) -> String {
        match self {
            Event::HostLost => format!("host {host} is no longer missing"),
            Event::HostSick { .. } => format!("host {host} is no longer sick"),
            Event::NodeDown { .. } => format!("the outage of the node on {host} is over"),
            Event::MemberDown { .. } => format!("the store member on {host} no longer has a fault"),
            Event::RecorderDown => format!("the recorder on {host} is no longer missing"),
            Event::Drained => format!("host {host} is no longer drained"),
            Event::DiskFull { .. } => format!("the disk of host {host} is no longer nearly full"),
            Event::Damage { .. } => format!("the damage on {host} is gone"),
            // The condition also ends when an operator leaves the machine too few hosts to be protected.
            Event::ProtectionLost { .. } => "the machine is as protected as its number of hosts allows".into(),
            Event::QuorumLost { .. } => format!("host {host} no longer reports a lost quorum"),
            Event::Paused { .. } => "the guest is no longer paused".into(),
            Event::GuestDown => "the guest runs again, or an operator has stopped it".into(),
            Event::ServiceDown { .. } => "the guest's service is no longer down".into(),
            Event::GuestClock { .. } => "the guest's clock is no longer wrong".into(),
            Event::GuestPanic { .. } => "the guest is no longer in a crashed state".into(),
            Event::Shortage { .. } => format!("host {host} no longer reports a shortage"),
            Event::BackupFailed { .. } => "backups work again".into(),
            Event::BackupOverdue { .. } => "no backup is overdue".into(),
            _ => self.headline(host),
        }
    }

    /// What it means while it lasts, and what to do.
    pub(crate) fn advice(&self, host: &Text, machine: &str) -> (String, String) {
        let spare = || format!("The machine cannot rely on host {host}.");
        let check = || format!("Run `quorate check` on {host}.");
        let read = |unit| format!("Run `quorate check` on {host}, and read `journalctl -u {unit}@{machine}` there.");
        let disk = || {
            format!(
                "Check the disk of {host} with `smartctl` and `dmesg`; see /usr/share/doc/quorate/how-to/damage.md."
            )
        };
        match self {
            Event::HostLost => (
                spare(),
                format!(
                    "Check the power, the network and the services of {host}. If the host is permanently lost, run `quorate node replace {host}`."
                ),
            ),
            Event::NodeDown { .. } => (spare(), read("quorate")),
            Event::MemberDown { .. } => (spare(), read("quorate-store")),
            Event::RecorderDown => (
                format!("Host {host} cannot notify you of faults."),
                read("quorate-recorder"),
            ),
            Event::Drained => (
                spare(),
                format!("Run `quorate node undrain` on {host} when your work is done."),
            ),
            Event::DiskFull { .. } => (
                format!("Without free space, the machine cannot rely on host {host}."),
                format!("Free some space in the state_dir of {host}."),
            ),
            Event::Damage { .. } => ("Only other hosts or backups have that data.".into(), disk()),
            Event::Repair { .. } => (format!("The disk of {host} may be failing."), disk()),
            Event::ProtectionLost { .. } => (
                "One more failure can stop the guest.".into(),
                "Before you stop another host, run `quorate wait` on it.".into(),
            ),
            Event::QuorumLost { .. } => (
                "Unless the other hosts still reach each other, the guest is paused.".into(),
                format!(
                    "Check the switch, start the other hosts, and run `quorate check` on {host}. If the other hosts are permanently lost, see /usr/share/doc/quorate/how-to/recovery.md."
                ),
            ),
            Event::Paused { .. } => (
                "Clients get no answer.".into(),
                "Run `quorate check` on each host; see /usr/share/doc/quorate/how-to/troubleshooting.md.".into(),
            ),
            Event::GuestPanic { .. } => (
                "The guest has failed on all hosts alike, so no failover helps.".into(),
                "Look at `quorate console --watch`, and run `quorate reset`.".into(),
            ),
            _ if let Some((meaning, remedy)) = self.advice_on_guest() => (meaning.into(), remedy.into()),
            Event::BackupFailed { .. } => (
                "A restore would lose all changes since the last good backup.".into(),
                format!("Correct the cause, and run `quorate backup` on {host} again."),
            ),
            Event::BackupOverdue { .. } => (
                "A restore would lose all changes since the last good backup.".into(),
                "Run `quorate backup`, and check its timer. `quorate notify set --backup-within` changes the limit."
                    .into(),
            ),
            Event::HostBoot { .. } => (
                format!("Host {host} may fail again."),
                format!("Read `journalctl -b -1` on {host}."),
            ),
            _ => (format!("Host {host} may be failing."), check()),
        }
    }
}

impl Event {
    fn advice_on_guest(&self) -> Option<(&'static str, &'static str)> {
        Some(match self {
            Event::GuestDown => (
                "Clients get no answer.",
                "Run `quorate guest start`. If the guest should stay off, run `quorate guest stop`.",
            ),
            Event::ServiceDown { .. } => (
                "The service fails on all hosts alike, so no failover helps.",
                "Look at the guest with `quorate console`; `quorate guest reboot` restarts it.",
            ),
            Event::Shortage { .. } => (
                "The guest pauses when its hosts run out of memory or disk space.",
                "Run `quorate check`; see /usr/share/doc/quorate/how-to/shortages.md.",
            ),
            Event::GuestRestart { .. } => (
                "The guest's clients have lost their connections.",
                "Read the guest's log files.",
            ),
            Event::GuestClock { .. } => (
                "Kerberos, certificates and one-time passwords may fail.",
                "In the guest, run `chronyc makestep`, `systemctl restart systemd-timesyncd` or `w32tm /resync`. With \
                 qemu-guest-agent, quorate sets the clock itself; see /usr/share/doc/quorate/how-to/outages.md.",
            ),
            _ => return None,
        })
    }
}

impl Cause {
    fn predicate(self) -> &'static str {
        match self {
            Cause::Handover => "handed over its role",
            Cause::Sick => "was sick",
            Cause::Silent => "went silent",
            Cause::Gone => "dropped out",
            Cause::VotedOut => "omitted inputs",
        }
    }
}

impl Service {
    fn name(self) -> &'static str {
        match self {
            Service::Node => "node",
            Service::Member => "store's member",
            Service::Recorder => "recorder",
        }
    }
}

impl Data {
    fn name(self) -> &'static str {
        match self {
            Data::Copy => "its copy of the machine",
            Data::GuestFile => "one of the guest's files",
            Data::Archive => "its archive",
            Data::Etcd => "etcd's data",
            Data::History => "its history of events",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_not_said_to_have_a_node() {
        let why = "its node is lost".into();
        assert_eq!(
            Event::NodeDown { why }.sentence(&"a".into()),
            "the node on a does not serve the guest: the node is lost"
        );
    }
}
