//! Every user of a host can connect to a loopback port, and gdb reads all of the guest's memory. So the server asks who connects.

use std::io;
use std::net::{SocketAddr, TcpStream};

use nix::unistd::geteuid;

/// Whether the other end of `connection` belongs to this process's user, or to the one who has started it with sudo.
pub(super) fn is_own(connection: &TcpStream) -> io::Result<bool> {
    let (Ok(client), server) = (connection.peer_addr(), connection.local_addr()?) else {
        return Ok(false); // it has left
    };
    let owner = owner(&std::fs::read_to_string("/proc/thread-self/net/tcp")?, client, server);
    let before_sudo = std::env::var("SUDO_UID").ok().and_then(|it| it.parse().ok());
    Ok(owner.is_some_and(|it| it == geteuid().as_raw() || Some(it) == before_sudo))
}

/// The user of the socket at `client` in the kernel's `table`; see proc_net(5).
fn owner(table: &str, client: SocketAddr, server: SocketAddr) -> Option<u32> {
    /// A socket that is closed may be listed as root's.
    const ESTABLISHED: &str = "01";
    let listed = |address| match address {
        SocketAddr::V4(it) => format!("{:08X}:{:04X}", u32::from_ne_bytes(it.ip().octets()), it.port()),
        SocketAddr::V6(_) => String::new(),
    };
    let wanted = [listed(client), listed(server), ESTABLISHED.to_owned()];
    let mut rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    let row = rows.find(|row| row.get(1..4).is_some_and(|found| *found == wanted))?;
    row.get(7)?.parse().ok()
}
