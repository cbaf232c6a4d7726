//! Bulk data over one TCP connection into the Debian guest and out of it.
//!
//! In the guest, `dd` is given the socket: netcat moves a kilobyte a system call and would measure itself.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::time::{Duration, Instant};

use harness::lab::debian;
use quorate_demo::client::connect;
use quorate_demo::ssh;
use rand::Rng;

/// Of a transfer.
pub const BYTES: usize = 64_000_000;
/// Ports of the guest's sinks and sources.
pub const SINKS: u16 = 5001;
pub const SOURCES: u16 = 5101;

pub fn at(guest: Ipv4Addr, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(guest), port)
}

/// Starts so many sinks and sources in the guest.
pub fn listen(guest: Ipv4Addr, sinks: u16, sources: u16) {
    let serve =
        |port: u16, program: &str| format!("busybox nc -l -p {port} -e {program} >/dev/null 2>&1 </dev/null &\n");
    let sink = |number| serve(SINKS + number, "/bin/dd of=/dev/null bs=262144");
    let source = |number| {
        let blocks = BYTES / 250_000;
        serve(
            SOURCES + number,
            &format!("/bin/dd if=/dev/zero bs=250000 count={blocks}"),
        )
    };
    let mut script: String = (0..sinks).map(sink).chain((0..sources).map(source)).collect();

    let count = sinks + sources;
    // The guest's table of sockets: ports from 5001 on are 1389 and above.
    script += &format!(
        "until [ $(grep -cE ':1[34][0-9A-F]{{2}} 0*:0000 0A' /proc/net/tcp6) -ge {count} ]; do sleep 0.1; done"
    );
    ssh::run_at(guest, &debian().ssh_key(), &script).expect("the guest takes commands");
}

/// Sends [`BYTES`] and waits until the guest has read them: it closes the connection then.
pub fn push(to: SocketAddr) -> Duration {
    let mut stream = connect(to).expect("the guest listens");
    let mut chunk = vec![0; 1 << 18];
    rand::rng().fill_bytes(&mut chunk); // PostgreSQL compresses what it can
    let socket = socket2::SockRef::from(&stream);
    socket.set_tcp_congestion(b"cubic").expect("this kernel has it");
    let start = Instant::now();
    let mut left = BYTES;
    while left > 0 {
        let length = left.min(chunk.len());
        stream.write_all(&chunk[..length]).expect("the guest takes it");
        left -= length;
    }
    stream.shutdown(Shutdown::Write).expect("the connection is open");
    let end = stream.read_to_end(&mut Vec::new());
    end.expect("the guest closes it");
    start.elapsed()
}

pub fn pull(from: SocketAddr) -> Duration {
    let mut stream = connect(from).expect("the guest listens");
    let (start, mut count, mut buffer) = (Instant::now(), 0, vec![0; 1 << 18]);
    loop {
        match stream.read(&mut buffer).expect("the guest sends") {
            0 => break,
            more => count += more,
        }
    }
    assert!(count >= BYTES, "the guest sent {count} bytes");
    start.elapsed()
}
