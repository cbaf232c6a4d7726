//! SYNs from forged addresses, each from another one, as many a second as wanted.

use std::process::{Child, Command};

use quorate_demo::topology;

/// Python has packet sockets, the standard library here has none. The port is closed in the guest, so that the flood takes none
/// of its few sockets.
const FLOOD: &str = r"
import socket, struct, sys, time
device, station, per_s, seconds = sys.argv[1], bytes.fromhex(sys.argv[2]), int(sys.argv[3]), float(sys.argv[4])
to = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
to.bind((device, 0))
def syn(number):
    ip = struct.pack('>BBHHHBBHII', 0x45, 0, 40, number & 0xffff, 0, 64, 6, 0, 0xc6120000 + number, 0xcb00710a)
    total = sum(struct.unpack('>10H', ip))
    total = (total & 0xffff) + (total >> 16)
    ip = ip[:10] + struct.pack('>H', ~(total + (total >> 16)) & 0xffff) + ip[12:]
    tcp = struct.pack('>HHIIBBHHH', 1024 + number % 60000, 9999, number, 0, 0x50, 2, 1000, 0, 0)
    return station + bytes.fromhex('0200000000770800') + ip + tcp
frames = [syn(number) for number in range(min(130000, int(per_s * seconds)))]
start, sent = time.monotonic(), 0
while time.monotonic() - start < seconds:
    due = int((time.monotonic() - start) * per_s)
    while sent < due:
        try: to.send(frames[sent % len(frames)])
        except OSError: pass
        sent += 1
    time.sleep(0.0005)
print(sent)
";

/// Floods the guest at `device` of the host `host` for so many seconds; the process prints how many it sent. `station`: that of
/// the node.
pub fn forged_syns(host: &str, device: &str, station: [u8; 6], per_s: u32, seconds: u32) -> Child {
    let mut command = Command::new("python3");
    let (per_s, seconds) = (per_s.to_string(), seconds.to_string());
    command.args(["-c", FLOOD, device, &hex::encode(station), &per_s, &seconds]);
    command.stdout(std::process::Stdio::piped());
    topology::spawn(host, &mut command).expect("python3 starts")
}

/// The station address that the node `host` answers for the guest's `address`, as the host has learned it.
pub fn station(host: &str, device: &str, address: &str) -> Option<[u8; 6]> {
    let mut command = Command::new("ip");
    command.args(["neigh", "show", address, "dev", device]);
    let output = topology::output(host, &mut command).ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mac = text.split_whitespace().skip_while(|word| *word != "lladdr").nth(1)?;
    hex::decode(mac.replace(':', "")).ok()?.try_into().ok()
}
