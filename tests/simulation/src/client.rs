//! A client: a real TCP stack (smoltcp) that asks, waits for the answer, and asks again, over one connection that has to outlive
//! every fault. An answer that is wrong, that nobody asked for, or an end of the connection is an error.

use std::net::Ipv4Addr;

use smoltcp::iface::{Config, Interface, SocketHandle, SocketSet};
use smoltcp::phy::Medium;
use smoltcp::socket::tcp;
use smoltcp::time::Instant;
use smoltcp::wire::{HardwareAddress, IpAddress, IpCidr};

use crate::cable::Cable;
use crate::dice::{Dice, US};
use crate::service::{ADDRESS, PORT};

const OWN_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const BUFFER_BYTES: usize = 8_192;
const QUESTION_BYTES_MAX: u64 = 3_000;

pub struct Client {
    cable: Cable,
    interface: Interface,
    sockets: SocketSet<'static>,
    connection: SocketHandle,
    /// Its own, so that what it draws changes nothing else.
    dice: Dice,
    /// What it asked, how much of that was answered, and when it asked.
    question: Vec<u8>,
    answered: usize,
    asked_at: u64,
    ask_at: u64,
    /// Between two questions at most.
    pause_ns: u64,
    pub answers: u64,
    /// It waited for one of them.
    pub longest_wait_ns: u64,
}

fn instant(now: u64) -> Instant {
    Instant::from_micros((now / US) as i64)
}

impl Client {
    /// It pauses between two questions for `pause_ns` at most.
    pub fn new(seed: u64, pause_ns: u64, now: u64) -> Client {
        let mut cable = Cable::new(Medium::Ip);
        let mut interface = Interface::new(Config::new(HardwareAddress::Ip), &mut cable, instant(now));
        interface.update_ip_addrs(|addresses| {
            let own = IpCidr::new(IpAddress::Ipv4(OWN_ADDRESS), 24);
            addresses.push(own).expect("there is room for one");
        });
        let routes = interface.routes_mut();
        routes
            .add_default_ipv4_route(OWN_ADDRESS)
            .expect("there is room for one");
        let buffer = || tcp::SocketBuffer::new(vec![0; BUFFER_BYTES]);
        let mut socket = tcp::Socket::new(buffer(), buffer());
        socket.set_nagle_enabled(false);
        let server = (IpAddress::Ipv4(ADDRESS), PORT);
        socket
            .connect(interface.context(), server, 40_000)
            .expect("a new socket");
        let mut sockets = SocketSet::new(Vec::new());
        Client {
            cable,
            interface,
            connection: sockets.add(socket),
            sockets,
            question: Vec::new(),
            answered: 0,
            asked_at: now,
            ask_at: now,
            pause_ns,
            dice: Dice::new(seed),
            answers: 0,
            longest_wait_ns: 0,
        }
    }

    /// It gets these packets at `now`, and sends those.
    pub fn act(&mut self, now: u64, packets: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>, String> {
        self.cable.to_peer.extend(packets);
        self.interface.poll(instant(now), &mut self.cable, &mut self.sockets);
        self.converse(now)?;
        self.interface.poll(instant(now), &mut self.cable, &mut self.sockets);
        Ok(std::mem::take(&mut self.cable.to_guest))
    }

    /// When it acts without a packet.
    pub fn acts_at(&mut self, now: u64) -> Option<u64> {
        let timer = self.interface.poll_at(instant(now), &self.sockets);
        let timer = timer.map(|at| at.total_micros() as u64 * US);
        let socket = self.sockets.get::<tcp::Socket<'_>>(self.connection);
        let asks = (self.question.is_empty() && socket.can_send()).then_some(self.ask_at);
        let next = timer.into_iter().chain(asks).min()?;
        Some(next.max(now + 10 * US))
    }

    fn converse(&mut self, now: u64) -> Result<(), String> {
        let socket = self.sockets.get_mut::<tcp::Socket<'_>>(self.connection);
        if !socket.is_open() {
            return Err("its connection ended".into());
        }
        while socket.can_recv() {
            let octets = socket.recv(|octets| (octets.len(), octets.to_vec())).expect("it can");
            let expected = self.question[self.answered..].iter().map(|octet| !octet);
            if !expected.take(octets.len()).eq(octets.iter().copied()) {
                return Err(format!("{} octets are not the answer", octets.len()));
            }
            self.answered += octets.len();
        }
        if self.answered > 0 && self.answered == self.question.len() {
            self.longest_wait_ns = self.longest_wait_ns.max(now - self.asked_at);
            self.answers += 1;
            self.answered = 0;
            self.question.clear();
            self.ask_at = now + self.dice.between(0, self.pause_ns);
        }
        if self.question.is_empty() && now >= self.ask_at && socket.can_send() {
            let most = if self.dice.one_in(10) { QUESTION_BYTES_MAX } else { 100 };
            let length = self.dice.between(1, most);
            self.question = (0..length).map(|_| self.dice.between(0, 255) as u8).collect();
            socket.send_slice(&self.question).expect("it can");
            self.asked_at = now;
        }
        Ok(())
    }
}
