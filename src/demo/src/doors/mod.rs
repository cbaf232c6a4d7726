//! The demo of the door controller. Each of three doors has a control point in a network of its own, which reaches the guest only
//! through one node. An intruder takes over one of the nodes, with all that its host knows, and tries to open the doors, to forge
//! votes and to silence the others. These put the node out, and the doors go on.

mod control_point;
pub mod intruder;
mod report;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_guest::settings::{create_key_file, read_operator_key};
use quorate_node::admin::NodeState;
use quorate_protocol::log::signing::PublicKey;

use super::cluster::{self, Cluster};
use super::console::{self, Console};
use super::report::Digests;
use super::story::Story;
use super::topology::{EXTERNAL, node};
use super::{DemoError, Ending, Options, Victim, freertos, io_error};
use crate::nodes::{role, start, victim};
use control_point::{BADGE, ControlPoint, DOORS};
use intruder::Intruder;
use report::{Door, Doors, Taken};

/// How often each door opens before the intruder comes, and after it was put out. One comes every 0.6 s, or later on busy
/// processors.
const TIMES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(20);
/// A node that was put out loads a checkpoint, and ends.
const END_TIMEOUT: Duration = Duration::from_secs(30);
/// What the guest says of a badge that a door's control point did not sign.
const FORGED: &str = "refused: not signed";
/// Exit code of a node whose state differs from the majority's.
const DIVERGENCE: i32 = 70;

/// Tells the story. `intruder`: the program that attacks.
pub(super) fn run(
    options: &Options,
    firmware: &Path,
    intruder: Option<&Path>,
    story: &Story,
) -> Result<Ending, DemoError> {
    let doors = &DOORS[..options.nodes.min(DOORS.len())];
    story.say(&format!(
        "One door controller (FreeRTOS + lwIP on a Cortex-M0) on {} nodes, each in its own network namespace:",
        options.nodes
    ));
    for (number, door) in doors.iter().enumerate() {
        story.say(&format!("  {door} - {}   a badge reader with a lock", node(number)));
    }
    let operator = format!("\n[[operator]]\nname = \"janitor\"\nkey = \"{}\"\n", janitor(options)?);
    let mut cluster = start(options, cluster::firmware(firmware), [String::new(), operator], story)?;
    freertos::wait_answering(&cluster, story)?;
    for number in 0..doors.len() {
        cluster.topology.add_door(number)?;
        cluster.topology.plug_door(number, number)?;
    }
    let victim = victim(options.kill, &cluster).zip(intruder);
    let console_node = cluster.console_node(victim.map(|(index, _)| index));
    let console = Console::listen(&cluster.admin_socket(console_node.unwrap_or_default()));
    let console = console.map_err(|error| io_error("open the guest's console")(io::Error::other(error)))?;
    let points: Vec<ControlPoint> = (0..doors.len())
        .map(ControlPoint::start)
        .collect::<Result<_, _>>()
        .map_err(io_error("start the badge readers"))?;
    let mut night = Night {
        options,
        story,
        console,
        points,
    };
    night.watch();
    let mut times = None;
    let taken = match victim {
        Some((index, program)) => {
            let (taken, struck, out) = night.attack(&mut cluster, index, program)?;
            times = Some((index, struck, out));
            Some(taken)
        }
        None => None,
    };
    night.watch();
    let outcome = night.outcome(&cluster, taken, times)?;
    story.finish(&outcome.json(), &outcome.table(), &outcome.verdict());
    if options.keep {
        story.keep(&cluster, &format!("curl -s http://{EXTERNAL}/status.json"));
    }
    Ok(Ending {
        held: outcome.held(),
        digests_equal: outcome.digests.equal(),
        verdict: outcome.verdict(),
    })
}

/// The public key of the only one who may type at the guest's console.
fn janitor(options: &Options) -> Result<PublicKey, DemoError> {
    let file = options.directory.join("operator.key");
    let key = create_key_file(&file).and_then(|()| read_operator_key(&file).map_err(io::Error::other));
    Ok(key.map_err(io_error("generate an operator's key"))?.public())
}

/// People come and go, and somebody is up to no good.
struct Night<'a> {
    options: &'a Options,
    story: &'a Story,
    console: Console,
    points: Vec<ControlPoint>,
}

impl Night<'_> {
    fn opened(&self) -> usize {
        self.points.iter().map(|point| point.served().len()).sum()
    }

    /// Until each door has opened some times more.
    fn watch(&self) {
        let (start, step) = (Instant::now(), self.story.step("people come and go"));
        let served = |point: &ControlPoint| point.served().len();
        let before: Vec<usize> = self.points.iter().map(served).collect();
        let is_enough = |(point, before): (&ControlPoint, &usize)| served(point) >= before + TIMES;
        while start.elapsed() < TIMEOUT && !self.points.iter().zip(&before).all(is_enough) {
            step.set_message(format!("people come and go: doors opened {} times", self.opened()));
            std::thread::sleep(Duration::from_millis(50));
        }
        step.done(&format!("  doors opened {} times so far", self.opened()));
    }

    /// Lets `program` take over node `index`. Returns also when that was, and when the others had put it out.
    fn attack(
        &self,
        cluster: &mut Cluster,
        index: usize,
        program: &Path,
    ) -> Result<(Taken, Instant, Instant), DemoError> {
        let (name, role) = (node(index), role(self.options.kill));
        self.story.say(&format!(
            "an intruder takes over the host of {name} (the {role}): its keys, the database's password, the cable to its door"
        ));
        let struck = cluster.kill(index);
        let mut intruder = Intruder::start(program, cluster, index)?;
        let (mut tried, mut out) = (Vec::new(), None);
        let mut forged = 0;
        while let Some(mut next) = intruder.next() {
            let before = std::mem::replace(&mut forged, self.console.count(FORGED));
            if forged > before {
                next.came_of_it = format!("the guest refused {}", forged - before);
            }
            self.story
                .say(&format!("  it tries {}: {}", next.what, next.came_of_it));
            if next.evicted {
                out.get_or_insert_with(Instant::now);
            }
            tried.push(next);
        }
        drop(intruder);
        let evicted = self.is_out(cluster, &name);
        let stays_out = self.stays_out(cluster, index)?;
        if let Some(other) = cluster.running().first().filter(|_| index < self.points.len()) {
            self.story.say(&format!(
                "somebody plugs the cable of the {} into the host of {}",
                DOORS[index],
                node(*other)
            ));
            cluster.topology.plug_door(index, *other)?;
        }
        let taken = Taken {
            node: name,
            role,
            tried,
            evicted,
            stays_out,
            forged,
            obeyed: self.console.count("forged by the intruder"),
            restarts: self.console.count("rebooting\r\n"),
        };
        Ok((taken, struck, out.unwrap_or_else(Instant::now)))
    }

    /// Whether all others say that node `name` was put out. Tells why, as their logs do.
    fn is_out(&self, cluster: &Cluster, name: &str) -> bool {
        let says = |index: usize| {
            let status = cluster.status(index)?;
            let found = status.nodes.into_iter().find(|node| node.node == name)?;
            Some(found.state == NodeState::Evicted)
        };
        let running = cluster.running();
        for index in &running {
            let log = std::fs::read_to_string(cluster.node_directory(*index).join("log")).unwrap_or_default();
            if let Some((_, why)) = log.lines().find_map(|line| line.split_once("was evicted: ")) {
                self.story
                    .say(&format!("{} logs: another node was evicted: {why}", node(*index)));
            }
        }
        running.into_iter().all(|index| says(index) == Some(true))
    }

    /// Whether the node ends by itself when somebody starts it again.
    fn stays_out(&self, cluster: &mut Cluster, index: usize) -> Result<bool, DemoError> {
        cluster.start_node(index)?;
        let (start, mut code) = (Instant::now(), None);
        while code.is_none() && start.elapsed() < END_TIMEOUT {
            std::thread::sleep(Duration::from_millis(20));
            code = cluster.ended(index).map(|status| status.code());
        }
        cluster.kill(index);
        let stays_out = code == Some(Some(DIVERGENCE));
        let does = if stays_out { "exits by itself" } else { "KEEPS RUNNING" };
        self.story.say(&format!("{}, started again, {does}", node(index)));
        Ok(stays_out)
    }

    fn outcome(
        &mut self,
        cluster: &Cluster,
        taken: Option<Taken>,
        times: Option<(usize, Instant, Instant)>,
    ) -> Result<Doors, DemoError> {
        self.points.iter_mut().for_each(ControlPoint::stop);
        let said = self.console.said();
        let door = |(number, point): (usize, &ControlPoint)| {
            let (mut served, mut longest_wait) = ([0; 3], Duration::ZERO);
            for badge in point.served() {
                let phase = times.map_or(0, |(_, struck, out)| {
                    usize::from(badge.at >= struck) + usize::from(badge.at >= out)
                });
                served[phase] += 1;
                if phase > 0 || times.is_none() {
                    longest_wait = longest_wait.max(badge.wait);
                }
            }
            let name = DOORS[number];
            Door {
                name,
                node: node(number),
                lost: times.is_some_and(|(lost, ..)| lost == number),
                served,
                longest_wait,
                asked: point.asked(),
                opened: console::count(&said, &format!("door {name}: badge {BADGE} open")),
            }
        };
        let doors: Vec<Door> = self.points.iter().enumerate().map(door).collect();
        let opened: u64 = doors.iter().map(|door| door.opened).sum();
        let running = cluster.running();
        let digests = cluster.digests(&running)?;
        Ok(Doors {
            nodes: self.options.nodes,
            foreign_badges: console::count(&said, " open\r\n").saturating_sub(opened),
            doors,
            taken,
            kill_asked: self.options.kill != Victim::None,
            digests: Digests::of(running.iter().map(|&index| node(index)), digests),
        })
    }
}
