//! The demo of the office: three people use one Debian, each through another node. Ada and Bob type into the same editor by VNC, and
//! Cleo compiles at the serial console. Bob's node dies. Then the machine gets a processor and memory, and Cleo compiles again.

mod report;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_node::admin::Client;
use quorate_protocol::log::Size;

use super::cluster::Cluster;
use super::console::Console;
use super::debian::{Boot, Debian};
use super::report::Digests;
use super::story::Story;
use super::topology::{EXTERNAL, node};
use super::viewer::Viewer;
use super::{DemoError, Ending, Options, Victim, io_error, services};
use crate::nodes::{role, start, victim};
use report::{Compile, DIGITS, Day, WORDS};

/// For a compiler on a busy host.
const TIMEOUT: Duration = Duration::from_secs(600);
/// For two nodes to show the same picture.
const PICTURE_TIMEOUT: Duration = Duration::from_secs(20);
/// Quick typists.
const KEY_EVERY: Duration = Duration::from_millis(60);
/// What the guest gets a vCPU and memory to.
const CPUS: u8 = 2;
const RAM_MB: u32 = 768;

const PROMPT: &str = "root@quorate:~# ";
/// Unpacks the compiler, and opens an editor on the screen. A cursor that blinks would make two pictures differ.
const PREPARE: &str = "tar -xf /dev/vdb; sync; echo 0 >/sys/class/graphics/fbcon/cursor_blink; \
    TERM=linux busybox openvt -c 2 -s vi notes; until grep -q notes /dev/vcs2; do sleep 0.2; done";
/// Two files at once, as `make -j2` would.
const COMPILE: &str = "rm -f ?.s; seq 2 | LD_LIBRARY_PATH=. xargs -P 2 -I N ./cc1 -quiet -O2 program.i -o N.s";

/// Tells the story. `description`: of the Debian guest; `workbench`: an archive with the compiler.
pub(super) fn run(options: &Options, description: &Path, workbench: &Path, story: &Story) -> Result<Ending, DemoError> {
    let debian = Debian::load(description)?;
    story.say(&format!(
        "One Debian for three users, on {} nodes of this host.",
        options.nodes
    ));
    let guest = format!(
        "cpus_max = {CPUS}\nram_max_mb = 2048\naware = true\n{}[[guest.disk]]\nimage = {workbench:?}\nraw = true\n\
         [guest.screen]\nwidth = 800\nheight = 600\n",
        debian.settings(Boot::Services, None)
    );
    let cluster = start(options, guest, [Debian::network_settings(), String::new()], story)?;
    services::watch_boot(&cluster, &debian, story)?;
    let victim = victim(options.kill, &cluster);
    let mut office = Office::open(cluster, victim.unwrap_or_default(), story)?;
    let killed = victim.map(|index| (node(index), role(options.kill)));
    let (retyped, pictures_equal, notes) = office.write(killed.as_ref().map(|(_, role)| *role))?;
    let before = office.compile()?;
    office.grow()?;
    let after = office.compile()?;
    let running = office.cluster.running();
    let day = Day {
        nodes: options.nodes,
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        kill_asked: options.kill != Victim::None,
        killed,
        notes,
        retyped,
        pictures_equal,
        compiles: [before, after],
        digests: Digests::of(
            running.iter().map(|&index| node(index)),
            office.cluster.digests(&running)?,
        ),
    };
    story.finish(&day.json(), &day.table(), &day.verdict());
    if options.keep {
        story.keep(&office.cluster, &format!("ssh root@{EXTERNAL} quorate-cluster"));
    }
    Ok(Ending {
        held: day.held(),
        digests_equal: day.digests.equal(),
        verdict: day.verdict(),
    })
}

struct Office<'a> {
    cluster: Cluster,
    story: &'a Story,
    /// The node at which each person sits.
    ada: usize,
    bob: usize,
    cleo: usize,
    /// Cleo's.
    console: Console,
}

impl<'a> Office<'a> {
    /// Everybody comes to work, and Cleo logs in.
    fn open(cluster: Cluster, bob: usize, story: &'a Story) -> Result<Office<'a>, DemoError> {
        let [ada, cleo] = [1, 2].map(|next| (bob + next) % cluster.running().len());
        let console = Console::listen(&cluster.admin_socket(cleo)).map_err(io::Error::other);
        let console = console.map_err(io_error("open the guest's console"))?;
        let mut office = Office {
            cluster,
            story,
            ada,
            bob,
            cleo,
            console,
        };
        let step = story.step("Cleo logs in and unpacks a compiler");
        for (line, answer) in [("", "login:"), ("root\r", "Password:"), ("quorate\r", PROMPT)] {
            office.talk(line, answer)?;
        }
        office.shell(PREPARE)?;
        let [ada, bob, cleo] = [ada, bob, cleo].map(node);
        step.done(&format!(
            "Ada at {ada} and Bob at {bob} share a screen with vi; Cleo at {cleo} has the serial console"
        ));
        Ok(office)
    }

    /// Cleo types `text`; what the console shows up to `awaited`.
    fn talk(&mut self, text: &str, awaited: &str) -> Result<String, DemoError> {
        self.console
            .type_in(text)
            .map_err(io_error("type at the guest's console"))?;
        let what = format!("{awaited:?} after {text:?} on the guest's console");
        self.cluster
            .wait_for(&what, TIMEOUT, || self.console.count(awaited) > 0)?;
        Ok(String::from_utf8_lossy(&self.console.news()).into_owned())
    }

    /// What `command` prints. Two control characters set that apart from the echo of the command.
    fn shell(&mut self, command: &str) -> Result<String, DemoError> {
        let shown = self.talk(&format!("printf '\\36'; {command}; printf '\\37'\r"), "\x1f")?;
        Ok(shown
            .split(['\x1e', '\x1f'])
            .nth(1)
            .unwrap_or_default()
            .trim()
            .to_owned())
    }

    fn sit_at(&self, index: usize) -> Result<Viewer, DemoError> {
        let stream = Client::connect(&self.cluster.admin_socket(index)).and_then(|client| client.screen(0));
        let viewer = stream.map_err(io::Error::other).and_then(Viewer::new);
        viewer.map_err(io_error("connect to the guest's screen"))
    }

    /// Ada types words and Bob digits, while Cleo compiles. Halfway Bob's node dies, if its role is given. Returns how many keys he
    /// typed again, whether both saw the same in the end, and the file.
    fn write(&mut self, dies: Option<&str>) -> Result<(usize, bool, String), DemoError> {
        let mut viewers = [self.sit_at(self.ada)?, self.sit_at(self.bob)?];
        let empty = viewers[0].refresh().map_err(io_error("read the screen"))?.to_vec();
        // Bob must not begin before vi takes text.
        type_together(&mut viewers, ["i>", ""])?;
        self.shell(&format!(
            "until grep -q '>' /dev/vcs2; do sleep 0.2; done; ({COMPILE}) & true"
        ))?;
        self.story
            .say("Ada types words and Bob digits into the same line, while Cleo compiles");
        let half = DIGITS.len() / 2;
        type_together(&mut viewers, [&WORDS[..half], &DIGITS[..half]])?;
        let (mut words, mut digits) = (half, half);
        if let Some(role) = dies {
            self.cluster.kill(self.bob);
            self.story
                .say(&format!("killed {} (the {role}); Ada types on", node(self.bob)));
            words += half;
            type_together(&mut viewers, [&WORDS[half..words], ""])?;
            // VNC has no acknowledgements, so Bob reads how far he got.
            digits = self.after_the_loss()?.min(half);
            viewers[1] = self.sit_at(self.cleo)?;
            self.story.say(&format!(
                "Bob moves to {}, finds {digits} of his {half} digits, and goes on",
                node(self.cleo)
            ));
        }
        type_together(&mut viewers, [&WORDS[words..], &DIGITS[digits..]])?;
        // Nor must Ada save before he is done.
        type_together(&mut viewers, ["", "<"])?;
        self.shell("wait; until grep -q '<' /dev/vcs2; do sleep 0.2; done")?;
        type_together(&mut viewers, ["\x1b:w\n", ""])?;
        let notes = self.shell("until [ -s notes ]; do sleep 0.2; done; tr -d '<>' <notes")?;
        self.story.say(&format!("Ada saves: {notes}"));
        let same =
            || matches!(viewers.each_mut().map(Viewer::refresh), [Ok(one), Ok(other)] if one == other && one != empty);
        let pictures_equal = self.cluster.wait_for("equal pictures", PICTURE_TIMEOUT, same).is_ok();
        Ok((half - digits, pictures_equal, notes))
    }

    /// Waits until the guest knows that Bob's node is lost; how many digits are in the first line of its screen then.
    fn after_the_loss(&mut self) -> Result<usize, DemoError> {
        let (ready, bob) = ("quorate-cluster | grep ready", self.bob);
        let ready = self.shell(&format!(
            "while {ready} | grep -q {bob}; do sleep 0.2; done; {ready} | xargs"
        ))?;
        self.story.say(&format!(
            "the guest has noticed the loss; quorate-cluster says: {ready}"
        ));
        Ok(self.shell("sleep 1; head -c 100 /dev/vcs2 | tr -cd 0-9")?.len())
    }

    fn compile(&mut self) -> Result<Compile, DemoError> {
        let cpus = self.shell("nproc")?.parse().unwrap_or_default();
        let ram_mb = self
            .shell("free -m | awk '/Mem/ { print $2 }'")?
            .parse()
            .unwrap_or_default();
        let executed = self.executed();
        let (step, start) = (self.story.step("Cleo compiles"), Instant::now());
        self.shell(COMPILE)?;
        let (took, ticks) = (start.elapsed(), self.executed().saturating_sub(executed));
        step.done(&format!("Cleo compiles two files in {:.1} s", took.as_secs_f64()));
        let sum = self.shell("[ -s 1.s ] && cmp -s 1.s 2.s && md5sum <1.s")?;
        Ok(Compile {
            cpus,
            ram_mb,
            took,
            ticks,
            sum,
        })
    }

    fn executed(&self) -> u64 {
        self.cluster.status(self.cleo).map_or(0, |status| status.executed)
    }

    fn grow(&mut self) -> Result<(), DemoError> {
        let size = Size {
            ram_mb: Some(RAM_MB),
            cpus: Some(CPUS),
        };
        let step = self.story.step("the guest gets a vCPU and memory");
        let ordered =
            Client::connect(&self.cluster.admin_socket(self.cleo)).and_then(|client| client.resize(size, None));
        ordered
            .map_err(io::Error::other)
            .map_err(io_error("resize the guest"))?;
        let ram_mb = || Some(self.cluster.status(self.cleo)?.memory?.size.bytes >> 20);
        self.cluster
            .wait_for("the guest's memory", TIMEOUT, || ram_mb() == Some(RAM_MB.into()))?;
        self.shell(&format!("until [ $(nproc) = {CPUS} ]; do sleep 0.2; done"))?;
        step.done(&format!(
            "the running machine got {size} (quorate guest set --cpus {CPUS} --ram {RAM_MB}M)"
        ));
        // The first processor has run the compiler before it was timed, too.
        let step = self.story.step("Cleo compiles once to warm up");
        self.shell(COMPILE)?;
        step.done("both vCPUs have translated the compiler's code");
        Ok(())
    }
}

/// Each person types a text, at the same time.
fn type_together(viewers: &mut [Viewer; 2], texts: [&str; 2]) -> Result<(), DemoError> {
    for at in 0..texts[0].len().max(texts[1].len()) {
        std::thread::sleep(KEY_EVERY);
        for (viewer, text) in viewers.iter_mut().zip(texts) {
            viewer
                .type_in(text.get(at..=at).unwrap_or_default())
                .map_err(io_error("type at the screen"))?;
        }
    }
    Ok(())
}
