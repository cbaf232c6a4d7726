//! Answers ARP and neighbour solicitations on the host's interfaces while the node says that it is the speaker. It also runs the probes.

use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use netbridge::Mac;
use netbridge::lan::{Announcements, Claim, Heard, Lan};
use nix::poll::{PollFd, PollFlags, poll};
use quorate_guest::settings::Config;
use quorate_host::clock::mono_ns;
use quorate_protocol::replica::Mono;
use tracing::{info, warn};

use super::groups::Groups;
use super::probing::Probing;
use super::{Floating, Router, floating};
use crate::admin::probes::{Findings, Instructions, Plan};
use crate::admin::{Client, Speaking, Stream};

/// How often the interfaces and the settings are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A node that has been silent for so long hangs, and does not speak any more, in nanoseconds.
const SILENT_NS_MAX: u64 = 1_000_000_000;
/// Between two attempts to reach the node, in nanoseconds. At a switch of versions it is away for a moment.
const RETRY_NS: u64 = 100_000_000;
/// A rival is answered by announcements at most so often, and reported so often, in nanoseconds.
const DEFEND_EVERY_NS: u64 = 1_000_000_000;
const REPORT_EVERY_NS: u64 = 60_000_000_000;
/// A device may take an address without a word, so the speaker asks so often who else has it, in nanoseconds.
const ASK_EVERY_NS: u64 = 5_000_000_000;
/// The node is told so often what the probes have found, also if that is the same, in nanoseconds.
const TELL_EVERY_NS: u64 = 1_000_000_000;
/// The node's lines are far shorter.
const LINE_BYTES_MAX: usize = 64 << 10;

/// The responder of one node.
pub struct Responder {
    socket: PathBuf,
    lans: Vec<(Floating, Lan)>,
    node: Option<Stream>,
    /// What the node has sent of its next line.
    line: Vec<u8>,
    said: Speaking,
    /// `None`: the node wants no probes.
    plan: Option<Plan>,
    probing: Probing,
    routers: Vec<Router>,
    /// What the node knows of them, and since when.
    told: Option<(Findings, u64)>,
    groups: Groups,
    /// It follows the node from the first floating address, bridge or router on: the node takes its absence for a failure.
    is_needed: bool,
    /// It has had a floating address.
    floats: bool,
    /// When the node said that, or could not be reached.
    heard_ns: u64,
    announcements: Announcements,
    /// Who has claimed one of the addresses since the node's last line.
    rival: Option<Mac>,
    /// Who has done so last, and when first. It is forgotten when it answers no more.
    claimant: Option<(Mac, u64)>,
    asked_ns: u64,
    defended_ns: u64,
    reported_ns: Option<u64>,
}

/// A responder on a thread of a node. It ends when this is dropped.
pub struct Beside {
    _alive: Arc<()>,
}

impl Beside {
    /// Starts it. In a process without CAP_NET_RAW it ends as soon as it finds that out: then the service is the responder.
    ///
    /// # Errors
    /// The host cannot make a thread.
    pub fn start(config: Config) -> io::Result<Beside> {
        let alive = Arc::new(());
        let wanted = Arc::downgrade(&alive);
        std::thread::Builder::new().name("responder".into()).spawn(move || {
            let mut responder = Responder::new(&config);
            while wanted.strong_count() > 0 && responder.serve(floating(&config)).is_ok() {}
        })?;
        Ok(Beside { _alive: alive })
    }
}

impl Responder {
    /// For the node with these settings, which need not run yet.
    #[must_use]
    pub fn new(config: &Config) -> Responder {
        let mut probing = Probing::new();
        probing.follow(config);
        Responder {
            socket: config.admin.socket.clone(),
            lans: Vec::new(),
            node: None,
            line: Vec::new(),
            said: Speaking::default(),
            plan: None,
            probing,
            routers: Vec::new(),
            told: None,
            groups: Groups::default(),
            is_needed: false,
            floats: false,
            heard_ns: 0,
            announcements: Announcements::begin(),
            rival: None,
            claimant: None,
            asked_ns: 0,
            defended_ns: 0,
            reported_ns: None,
        }
    }

    /// The settings have been edited, and may have more NICs. Those with anycast are probed through these `routers`.
    pub fn follow(&mut self, config: &Config, routers: Vec<Router>) {
        self.routers = routers;
        self.probing.follow(config);
    }

    /// Answers for `floating` during one second, or until the log names other addresses: the caller makes their routes.
    ///
    /// # Errors
    /// This process may not open packet sockets.
    pub fn serve(&mut self, floating: Vec<Floating>) -> io::Result<()> {
        self.is_needed |= self.probing.open(&floating, &self.routers, &self.said.external)?;
        self.open(floating)?;
        self.floats |= !self.lans.is_empty();
        self.is_needed |= self.floats;
        let ipv6 = |(floating, _): &(Floating, Lan)| {
            let (claimed, index) = (self.claimed(floating), floating.interface.index);
            claimed.into_iter().filter_map(move |address| match address {
                IpAddr::V4(_) => None,
                IpAddr::V6(address) => Some((address, index)),
            })
        };
        let addresses: Vec<_> = self.lans.iter().flat_map(ipv6).collect();
        self.groups.join(addresses.into_iter());
        if !self.is_needed {
            std::thread::sleep(LOOK_EVERY);
            return Ok(());
        }
        let (until_ns, agreed) = (mono_ns() + LOOK_EVERY.as_nanos() as u64, self.agreed().to_vec());
        while mono_ns() < until_ns && self.agreed() == agreed {
            let has_news = self.wait();
            self.follow_node(has_news);
            self.answer();
            self.announce();
            self.look_for_rivals();
            self.probe();
        }
        Ok(())
    }

    /// The external addresses that the log names; none until the node has said so.
    #[must_use]
    pub fn agreed(&self) -> &[IpAddr] {
        &self.said.external
    }

    /// What it may answer for.
    fn claim(&self, floating: &Floating) -> Claim {
        let mut claim = floating.claim.clone();
        claim.addresses.retain(|address| self.agreed().contains(address));
        claim
    }

    /// Its single addresses, and those that the guest uses in its prefix.
    fn claimed(&self, floating: &Floating) -> Vec<IpAddr> {
        let Claim { mut addresses, prefix } = self.claim(floating);
        let is_claimed = |address: &&_| prefix.is_some_and(|prefix| prefix.contains(**address));
        addresses.extend(self.said.in_use.iter().filter(is_claimed).copied().map(IpAddr::V6));
        addresses
    }

    fn open(&mut self, floating: Vec<Floating>) -> io::Result<()> {
        self.lans.retain(|(old, _)| floating.contains(old));
        for new in floating {
            if self.lans.iter().any(|(old, _)| *old == new) {
                continue;
            }
            let (interface, claim) = (&new.interface, &new.claim);
            let has_ipv6 = claim.prefix.is_some() || claim.addresses.iter().any(IpAddr::is_ipv6);
            match Lan::open(interface.index, interface.mac, has_ipv6) {
                Ok(lan) => {
                    let addresses: Vec<String> = claim.addresses.iter().map(IpAddr::to_string).collect();
                    info!(
                        interface = interface.name,
                        addresses = addresses.join(","),
                        "external addresses float on this host's network"
                    );
                    self.lans.push((new, lan));
                    self.announcements = Announcements::begin();
                }
                Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {} // it was removed just now
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn speaks(&self) -> bool {
        self.said.speaks && mono_ns() - self.heard_ns < SILENT_NS_MAX
    }

    /// Waits for a frame, a line of the node, or the next announcement. Returns whether the node has sent something.
    fn wait(&self) -> bool {
        let mut wait_ns = if self.node.is_some() { SILENT_NS_MAX } else { RETRY_NS };
        if self.speaks() {
            wait_ns = wait_ns.min(self.announcements.due_ns().saturating_sub(mono_ns()));
        }
        let probe_ns = self.probing.deadline().map(|due| due.since(Mono(mono_ns())));
        wait_ns = wait_ns.min(probe_ns.unwrap_or(u64::MAX));
        let lans = self.lans.iter().flat_map(|(_, lan)| lan.descriptors());
        let descriptors = self.node.iter().map(Stream::as_fd).chain(lans);
        let descriptors = descriptors.chain(self.probing.descriptors());
        let mut descriptors: Vec<PollFd<'_>> = descriptors.map(|one| PollFd::new(one, PollFlags::POLLIN)).collect();
        let wait_ms = u16::try_from(wait_ns.div_ceil(1_000_000)).expect("a second at most");
        let _ = poll(&mut descriptors, wait_ms); // a signal only makes this turn shorter
        self.node.is_some() && descriptors[0].any() == Some(true)
    }

    fn follow_node(&mut self, has_news: bool) {
        let Some(node) = &mut self.node else {
            if mono_ns() - self.heard_ns >= RETRY_NS {
                self.node = Client::connect(&self.socket).and_then(Client::speaking).ok();
                self.heard_ns = mono_ns();
            }
            return;
        };
        if !has_news {
            return;
        }
        let mut bytes = vec![0; LINE_BYTES_MAX];
        let length = node.read(&mut bytes).unwrap_or(0);
        self.line.extend_from_slice(&bytes[..length]);
        if length == 0 || self.line.len() > LINE_BYTES_MAX {
            (self.node, self.line, self.said.speaks) = (None, Vec::new(), false);
            (self.plan, self.told) = (None, None);
        }
        while let Some(end) = self.line.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.line.drain(..=end).collect();
            let Instructions { speaking: said, plan } = serde_json::from_slice(&line).unwrap_or_default();
            self.plan = plan;
            if said.speaks && !self.speaks() {
                self.announcements = match said.relieves {
                    true => Announcements::after(mono_ns()),
                    false => Announcements::begin(),
                };
            }
            (self.said, self.heard_ns) = (said, mono_ns());
            self.defend();
        }
    }

    fn answer(&mut self) {
        let speaks = self.speaks();
        for (floating, lan) in &self.lans {
            for heard in lan.hear(&self.claim(floating)).into_iter().filter(|_| speaks) {
                match heard {
                    Heard::Question(answer) => lan.send(&answer),
                    Heard::Rival(mac) => self.rival = Some(mac),
                }
            }
        }
    }

    /// Answers a rival only when the node has said again that it speaks: if it hangs, the rival is its successor.
    fn defend(&mut self) {
        let now_ns = mono_ns();
        let is_due = self.said.speaks && now_ns - self.defended_ns >= DEFEND_EVERY_NS;
        let Some(mac) = self.rival.take().filter(|_| is_due) else {
            return;
        };
        self.claimant = self.claimant.filter(|it| it.0 == mac).or(Some((mac, now_ns)));
        // The first claim is usually a late word of the former speaker, or the first one of the next.
        let is_repeated = now_ns - std::mem::replace(&mut self.defended_ns, now_ns) < REPORT_EVERY_NS;
        if is_repeated && self.reported_ns.is_none_or(|at_ns| now_ns - at_ns >= REPORT_EVERY_NS) {
            self.reported_ns = Some(now_ns);
            warn!(%mac, "another host claims an external address of the guest: `quorate check` says which");
        }
        self.announcements = Announcements::after(now_ns);
    }

    fn announce(&mut self) {
        if !self.speaks() || !self.announcements.take(mono_ns()) {
            return;
        }
        for (floating, lan) in &self.lans {
            let addresses = self.claimed(floating).into_iter();
            addresses.for_each(|address| lan.announce(address));
        }
    }

    fn look_for_rivals(&mut self) {
        let now_ns = mono_ns();
        self.claimant
            .take_if(|_| now_ns - self.defended_ns > 5 * ASK_EVERY_NS / 2);
        if !self.speaks() {
            self.asked_ns = now_ns; // a former speaker would still answer
        } else if now_ns - self.asked_ns >= ASK_EVERY_NS {
            self.asked_ns = now_ns;
            for (floating, lan) in &self.lans {
                self.claim(floating)
                    .addresses
                    .into_iter()
                    .for_each(|address| lan.ask(address));
            }
        }
    }

    fn probe(&mut self) {
        let (now_ns, none) = (mono_ns(), Plan::default());
        let plan = self.plan.as_ref().unwrap_or(&none);
        let seen = self.probing.turn(plan, &self.said.external, Mono(now_ns));
        let findings = Findings {
            floats: self.floats,
            seen,
            lost: self.probing.lost(),
            rival: self
                .claimant
                .filter(|(_, since_ns)| self.defended_ns - since_ns > ASK_EVERY_NS / 2)
                .map(|it| it.0.0),
        };
        let is_known = |(told, at_ns): &(Findings, u64)| *told == findings && now_ns - at_ns < TELL_EVERY_NS;
        // A node that hangs reads nothing, and a full socket would hold up this thread.
        let is_read = self.plan.is_some() && now_ns - self.heard_ns < SILENT_NS_MAX;
        if let Some(node) = self
            .node
            .as_ref()
            .filter(|_| is_read && !self.told.as_ref().is_some_and(is_known))
        {
            let mut line = serde_json::to_vec(&findings).expect("numbers and lists");
            line.push(b'\n');
            let _ = node.input().and_then(|mut input| input.write_all(&line)); // the next read shows that the node has ended
            self.told = Some((findings, now_ns));
        }
    }
}
