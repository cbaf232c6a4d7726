//! The commands of docs/how-to/recipes.md in a PC guest, while a host is lost: a router with PPPoE, a SIP call, a serial device,
//! and the watchdog.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use etherparse::{SlicedPacket, TransportSlice};
use harness::echo::assert_whole;
use harness::lab::{GuestKind, Lab, Setup, TIMEOUT, built};
use harness::process::Running;
use harness::shell::sh;
use harness::terminal::Terminal;
use quorate_demo::client::{Conversation, Pace, connect};
use quorate_demo::topology::switch::{Attachment, CLIENT_NIC};
use quorate_demo::topology::{SEGMENT, inside};
use socket2::{Domain, Protocol, Socket, Type};

const PROMPT: &str = "appliance# ";
const BOOT: Duration = TIMEOUT.saturating_mul(5);

/// The block in this `language` under a heading of the page.
fn block(heading: &str, language: &str) -> &'static str {
    let page = include_str!("../../docs/how-to/recipes.md");
    let (_, section) = page.split_once(&format!("## {heading}\n")).unwrap();
    let (_, block) = section.split_once(&format!("```{language}\n")).unwrap();
    block.split_once("```").unwrap().0
}

fn recipe(heading: &str) -> &'static str {
    block(heading, "sh")
}

/// Runs commands in a guest; each must succeed.
fn run(shell: &mut Terminal, commands: &str) {
    shell.type_in(&format!("cat >/tmp/run <<'RUN'\n{commands}\nRUN\n"));
    shell.type_in("sh -e /tmp/run; echo status=$?\n");
    shell.wait("status=0");
}

fn appliance() -> PathBuf {
    built("tests/guests/appliance/build")
}

fn pc() -> Setup {
    let guest = format!(
        "board = 'pc-x86-64'\nhardware = 3\nfirmware = '/usr/share/seabios/bios-256k.bin'\nram_mb = 192\n\
         [[guest.disk]]\nimage = {:?}\n",
        appliance().join("disk.img")
    );
    Setup {
        guest: GuestKind::Custom,
        guest_extra: guest.leak(),
        ..Setup::default()
    }
}

fn bridged_pc() -> Setup {
    Setup {
        switch: Some(Attachment::Bridge),
        mode: "l2",
        egress: "leader",
        network_extra: "bridge = 'br0'\n",
        ..pc()
    }
}

/// The guest's shell, when it has booted and all nodes are ready.
fn booted(lab: &Lab) -> Terminal {
    lab.cluster.wait_ready(BOOT).unwrap();
    let mut shell = Terminal::open(lab, lab.cluster.console_node(None).unwrap());
    shell.wait_for(PROMPT, BOOT);
    lab.cluster.wait_ready(BOOT).unwrap();
    shell
}

/// A program on the client's host, with which the guest talks. It ends when dropped, and with the test.
struct Peer {
    _process: Running,
    terminal: Terminal,
}

impl Peer {
    fn start(directory: &Path, line: &str) -> Peer {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec setpriv --pdeathsig KILL {line} 2>&1")]);
        let (_process, terminal) = Terminal::run("client", command.current_dir(directory));
        Peer { _process, terminal }
    }
}

/// The provider's access concentrator, with an echo service. It has no route to the router's LAN.
const PROVIDER: &str = "ip link set eth0 up
echo 'customer * secret *' >/etc/ppp/chap-secrets
echo 'require-chap mtu 1492 lcp-echo-interval 1 lcp-echo-failure 30 logfile /tmp/log' >/etc/ppp/pppoe-server-options
pppoe-server -I eth0 -L 198.51.100.1 -R 198.51.100.2
nc -ll -p 7 -e cat &";

/// It runs under QEMU, because the host's kernel may lack PPP.
fn provider() -> Peer {
    sh(&format!(
        "ip -n client tuntap add dev modem mode tap; ip -n client link set modem master {SEGMENT} up"
    ));
    let mut provider = Peer::start(
        &appliance(),
        "qemu-system-x86_64 -nodefaults -display none -serial stdio -m 192 -drive file=disk.img,format=raw,if=virtio,snapshot=on \
         -device virtio-rng -netdev tap,id=modem,ifname=modem,script=no,downscript=no -device virtio-net,netdev=modem,romfile=",
    );
    provider.terminal.wait_for(PROMPT, BOOT);
    run(&mut provider.terminal, PROVIDER);
    provider
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_router_keeps_its_pppoe_session_and_its_clients_connections() {
    let setup = Setup {
        second_nic: true,
        cluster_extra: "bridge = 'seg0'\nmodel = 'e1000'\n", // of the second NIC
        ..bridged_pc()
    };
    let Some(mut lab) = Lab::start_nodes(&setup) else {
        return;
    };
    let mut provider = provider();
    run(&mut booted(&lab), recipe("A router with PPPoE"));
    sh(&format!(
        "ip -n client addr add 192.168.1.7/24 dev {CLIENT_NIC}; ip -n client route add default via 192.168.1.1"
    ));
    let echo = ([198, 51, 100, 1], 7).into();
    lab.wait("the provider to answer", || connect(echo).is_ok());
    // The longer messages fill whole segments.
    let conversations = [(256, Pace::Every(Duration::from_millis(20))), (4000, Pace::WhenBack)]
        .map(|(bytes, pace)| Conversation::start(echo, bytes, pace).unwrap());
    conversations.iter().for_each(|conversation| lab.goes_on(conversation));

    lab.wait_ready();
    let lost = lab.speaker();
    sh(&format!("bridge -n client link set dev t{lost} state 0")); // its port on the modem's switch
    lab.power_off(lost);
    lab.speaker();
    conversations.iter().for_each(|conversation| lab.goes_on(conversation));
    for conversation in conversations {
        assert_whole(conversation);
    }
    let one_session = "cat /tmp/log; [ $(grep -c 'remote IP address' /tmp/log) = 1 ]";
    run(&mut provider.terminal, one_session);
    lab.assert_digests_equal();
}

/// The caller's telephone, which sends a tone.
const CALLER: &str = "net_interface 192.168.1.7
rtp_ports 20000-20010
module_path /usr/lib/baresip/modules
module stdio.so
module g711.so
module ausine.so
module aubridge.so
module_app account.so
module_app menu.so
audio_source ausine,440
ausrc_srate 48000
ausrc_channels 2
audio_player aubridge,nobody
";

/// A packet of G.711 audio (RFC 3550 5.1, RFC 3551 6).
struct Rtp {
    at: Instant,
    sequence: u16,
    source: [u8; 4],
    is_silent: bool,
}

impl Rtp {
    fn parse(at: Instant, bytes: &[u8]) -> Option<Rtp> {
        let (header, samples) = bytes.split_first_chunk::<12>()?;
        (header[0] == 0x80 && [0, 8].contains(&(header[1] & 0x7f))).then(|| Rtp {
            at,
            sequence: u16::from_be_bytes([header[2], header[3]]),
            source: *header.last_chunk().unwrap(),
            is_silent: samples.iter().all(|sample| *sample == samples[0]),
        })
    }
}

/// A copy of each UDP datagram that the client's host receives.
struct Datagrams(Receiver<(Instant, Vec<u8>)>);

impl Datagrams {
    fn start() -> Datagrams {
        let mut socket = inside("client", || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::UDP))).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let (sender, receiver) = channel();
        std::thread::spawn(move || {
            let mut packet = [0; 4096];
            while let Ok(length) = socket.read(&mut packet)
                && let Some(TransportSlice::Udp(udp)) = SlicedPacket::from_ip(&packet[..length]).unwrap().transport
                && sender.send((Instant::now(), udp.payload().to_vec())).is_ok()
            {}
        });
        Datagrams(receiver)
    }

    /// The RTP packets until five more seconds of the caller's tone have come back, which needs both directions.
    fn hear_the_tone(&self, lab: &Lab) -> Vec<Rtp> {
        let (from, mut stream) = (Instant::now(), Vec::new());
        lab.wait("the tone to come back", || {
            stream.extend(self.0.try_iter().filter_map(|(at, bytes)| Rtp::parse(at, &bytes)));
            stream.iter().filter(|rtp| rtp.at > from && !rtp.is_silent).count() >= 250
        });
        stream
    }
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn a_sip_call_goes_on_with_its_rtp_stream() {
    let Some(mut lab) = Lab::start_nodes(&bridged_pc()) else {
        return;
    };
    run(&mut booted(&lab), recipe("A telephone"));
    sh(&format!("ip -n client addr add 192.168.1.7/24 dev {CLIENT_NIC}"));
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("config"), CALLER).unwrap();
    std::fs::write(directory.path().join("accounts"), "<sip:caller@192.168.1.7>;regint=0\n").unwrap();
    let datagrams = Datagrams::start();
    let mut caller = Peer::start(directory.path(), "baresip -f . -e '/dial sip:echo@192.168.1.60'");
    caller.terminal.wait("Call established");
    lab.wait_ready();
    let mut stream = vec![datagrams.hear_the_tone(&lab).pop().unwrap()];

    lab.power_off(lab.speaker());
    lab.speaker();
    stream.extend(datagrams.hear_the_tone(&lab));
    assert!(stream.iter().all(|rtp| rtp.source == stream[0].source), "a new stream");
    let number = |rtp: &Rtp| usize::from(rtp.sequence.wrapping_sub(stream[0].sequence));
    let numbers: BTreeSet<usize> = stream.iter().map(number).collect();
    let sent = numbers.last().unwrap() + 1;
    eprintln!(
        "longest gap {:.0?}; of {sent} RTP packets, {} were lost, {} came twice, and {} were silent",
        stream.windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap(),
        sent - numbers.len(),
        stream.len() - numbers.len(),
        stream.iter().filter(|rtp| rtp.is_silent).count()
    );

    // A telephone that had forgotten the call would answer 481.
    caller.terminal.type_in("/hangup\n");
    lab.wait("the guest to confirm the end of the call", || {
        let mut messages = datagrams
            .0
            .try_iter()
            .filter_map(|(_, bytes)| String::from_utf8(bytes).ok());
        messages.any(|message| message.starts_with("SIP/2.0 200") && message.contains(" BYE\r\n"))
    });
    lab.assert_digests_equal();
}

/// The device is a pseudo-terminal, behind which `tee` answers each line with itself. The guest counts, and checks each answer.
#[test]
#[ignore = "takes minutes: make test-all"]
fn a_session_with_a_serial_device_loses_no_byte() {
    const HEADING: &str = "A serial device";
    const COUNT: &str =
        "(n=0; while echo $((n += 1)); read m; [ $m = $n ]; do :; done; echo wrong) <>/dev/ttyLAN >&0 &";
    let Some(mut lab) = Lab::start_nodes(&bridged_pc()) else {
        return;
    };
    sh(&format!("ip -n client addr add 192.168.1.7/24 dev {CLIENT_NIC}"));
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let settings = block(HEADING, "yaml").replace("/dev/ttyUSB0", path("tty").to_str().unwrap());
    std::fs::write(path("ser2net.yaml"), settings).unwrap();
    let _device = Peer::start(directory.path(), "socat pty,link=tty,rawer 'exec:tee heard'");
    let _server = Peer::start(directory.path(), "/usr/sbin/ser2net -n -u -c ser2net.yaml");
    let mut shell = booted(&lab);
    run(
        &mut shell,
        "ip addr add 192.168.1.60/24 dev eth0; ip link set eth0 up; mkdir -p /dev/pts; mount -t devpts pts /dev/pts",
    );
    run(
        &mut shell,
        &format!("{}until [ -e /dev/ttyLAN ]; do sleep 1; done\n{COUNT}", recipe(HEADING)),
    );
    let heard = || std::fs::read_to_string(path("heard")).unwrap_or_default();
    let goes_on = |lab: &Lab| {
        let before = heard().lines().count();
        lab.wait("the device to hear more", || heard().lines().count() > before + 200);
    };
    goes_on(&lab);
    lab.wait_ready();
    lab.power_off(lab.speaker());
    lab.speaker();
    goes_on(&lab);
    let all = heard();
    let numbers: String = (1..=all.lines().count()).map(|number| format!("{number}\n")).collect();
    assert!(numbers.starts_with(&all), "{all}");
    lab.assert_digests_equal();
}

#[test]
#[ignore = "takes minutes: make test-all"]
fn the_watchdog_resets_a_guest_that_hangs_and_none_whose_log_pauses() {
    /// Four times the recipe's timeout.
    const OUTAGE: Duration = Duration::from_secs(20);
    const STATUS: &str = "cd /sys/class/watchdog/watchdog0; echo $(cat state timeout bootstatus)\n";
    let Some(mut lab) = Lab::start_nodes(&pc()) else { return };
    let mut shell = booted(&lab);
    run(&mut shell, recipe("A watchdog"));
    shell.type_in(&format!("boot=first; sleep 2; {STATUS}"));
    shell.wait("\nactive 5 0");

    lab.without_store(|| std::thread::sleep(OUTAGE));
    lab.wait_ready();
    let lost = lab.sequencer();

    lab.cluster.kill(lost);
    lab.wait_ready();
    let mut shell = Terminal::open(&lab, lab.sequencer());
    shell.type_in("sleep 10; echo still the $boot boot\n");
    shell.wait("still the first boot");

    // By itself, this kernel stays in its panic for ever.
    shell.type_in("sync; echo c >/proc/sysrq-trigger\n");
    shell.wait("Kernel panic");
    shell.wait_for(PROMPT, BOOT);
    shell.type_in(&format!("modprobe i6300esb; {STATUS}"));
    shell.wait("inactive 30 32");
    lab.cluster.wait_ready(BOOT).unwrap();
    assert_eq!(lab.log(lab.sequencer()).matches("watchdog has timed out").count(), 1);
    lab.assert_digests_equal();
}
