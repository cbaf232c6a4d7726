//! The name servers of this host, which a new guest gets.

use std::net::IpAddr;

/// The first file counts that names a server which another host can reach. A local stub resolver keeps the real ones in one of the
/// others: systemd-resolved, NetworkManager, and resolvconf for dnsmasq.
const FILES: [&str; 4] = [
    "/etc/resolv.conf",
    "/run/systemd/resolve/resolv.conf",
    "/run/NetworkManager/no-stub-resolv.conf",
    "/run/dnsmasq/resolv.conf",
];

/// The name servers that this host asks, without those on the host's loopback interface or only on its link.
#[must_use]
pub(crate) fn name_servers() -> Vec<IpAddr> {
    let read = |file| listed(&String::from_utf8_lossy(&std::fs::read(file).unwrap_or_default()));
    FILES
        .into_iter()
        .map(read)
        .find(|servers| !servers.is_empty())
        .unwrap_or_default()
}

/// resolv.conf(5).
fn listed(text: &str) -> Vec<IpAddr> {
    let server = |line: &str| {
        let mut words = line.split(['#', ';']).next()?.split_whitespace();
        (words.next()? == "nameserver").then_some(())?;
        words
            .next()?
            .parse()
            .ok()
            .filter(|server| nat::config::is_unicast(*server))
    };
    let mut servers: Vec<IpAddr> = Vec::new();
    for server in text.lines().filter_map(server) {
        if !servers.contains(&server) && servers.len() < nat::config::DNS_MAX {
            servers.push(server);
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_count_that_the_guest_can_reach() {
        let text = "# nameserver 192.0.2.9\nsearch example.org\nnameserver 127.0.0.53\nnameserver\t192.0.2.53 # first\r\n\
                    nameserver fe80::1%eth0\nnameserver ::1\nnameserver 2001:db8::53\nnameserver 192.0.2.53\nnameserver\n";
        let expected = ["192.0.2.53", "2001:db8::53"].map(|text| text.parse::<IpAddr>().unwrap());
        assert_eq!(listed(text), expected);
    }
}
