//! Time travel: a screen as it was.
//!
//! To rebuild a moment takes as much memory as the guest, and an entry cannot be interrupted. So a process of its own does it
//! (`quorate web past`), which the node or the kernel can end. There is one at most, and visitors take turns. It reads a
//! [`Question`] from each line, as JSON, and writes an [`Answer`], as postcard after its length (4 bytes, little-endian).

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use super::socket::{End, Socket};
use super::{Host, Site};
use crate::admin::{DiskStatus, Status};

/// The process has so long for an answer: to read the guest's files and a checkpoint, and to run the log from there.
const ANSWER_MAX: Duration = Duration::from_secs(120);
/// It ends when nobody has asked for so long.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// After it failed, the next one starts no sooner. This also bounds what is logged.
const PAUSE: Duration = Duration::from_secs(3);
/// More than the largest screen without compression.
const ANSWER_BYTES_MAX: u32 = 64 << 20;

/// What a page wants to see.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Question {
    /// Whose screen, from 0.
    pub seat: u8,
    /// Agreed time, in milliseconds since the UNIX epoch.
    pub time_ms: u64,
}

/// A PNG file; `None`: the log no longer has this moment.
pub type Answer = Option<Vec<u8>>;

pub(super) struct Rebuilder {
    node_file: PathBuf,
    /// The process, while it waits for a question, and since when.
    idle: Mutex<Option<(Child, Instant)>>,
}

pub(super) async fn serve<H: Host>(socket: &mut Socket, site: &Site<H>) -> Result<Infallible, End> {
    let past_ms = site.settings.past_s.get() * 1000;
    let seats = site.host.seats().filter(|_| past_ms > 0).ok_or(End::Closed)?.count();
    loop {
        let question: Question = socket.receive().await?;
        let status = site.host.status().await?;
        let now_ms = status.agreed_time_ns / 1_000_000;
        let answer = match question.seat < seats && now_ms.abs_diff(question.time_ms) <= past_ms {
            true => site.rebuilder.ask(question, &status).await,
            false => Err("This point in time is too long ago."),
        };
        match answer {
            Ok(png) => socket.send(png).await?,
            Err(why) => socket.say(json!({ "failed": why })).await?,
        }
    }
}

impl Rebuilder {
    pub(super) fn new(node_file: PathBuf) -> Rebuilder {
        let idle = Mutex::default();
        Rebuilder { node_file, idle }
    }

    /// Gives the memory back when nobody travels.
    pub(super) async fn end_when_idle(&self) -> Infallible {
        loop {
            sleep(IDLE_MAX / 10).await;
            self.idle.lock().await.take_if(|(_, since)| since.elapsed() > IDLE_MAX);
        }
    }

    /// If this is cancelled, the process ends, so nobody gets the answer to another's question.
    async fn ask(&self, question: Question, status: &Status) -> Result<Vec<u8>, &'static str> {
        let mut idle = self.idle.lock().await;
        let asked = async {
            let mut process = match idle.take() {
                Some((process, _)) => process,
                None => start(&self.node_file, status)?,
            };
            let answer = timeout(ANSWER_MAX, exchange(&mut process, question)).await??;
            *idle = Some((process, Instant::now()));
            io::Result::Ok(answer)
        };
        match asked.await {
            Ok(answer) => answer.ok_or("The log no longer has this point in time."),
            Err(error) => {
                tracing::warn!(%error, "the time travel process did not answer; check the host's memory, and try `quorate replay`");
                sleep(PAUSE).await;
                Err("The node could not rebuild this point in time. See its log.")
            }
        }
    }
}

fn start(node_file: &Path, status: &Status) -> io::Result<Child> {
    let ram_bytes = status.memory.as_ref().map_or(0, |memory| memory.size.bytes);
    // For a second copy of what the guest may write, and for the rest of the node's own: a node ends if its disk is full.
    let room = |disk: &DiskStatus| {
        disk.written_bytes_max
            .saturating_mul(2)
            .saturating_sub(disk.written_bytes)
    };
    let disk_bytes = status.disks.iter().map(room).fold(0, u64::saturating_add);
    let mut command = Command::new("/proc/self/exe");
    command.arg0("quorate").arg("--config").arg(node_file).args([
        "web",
        "past",
        &ram_bytes.to_string(),
        &disk_bytes.to_string(),
    ]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

async fn exchange(process: &mut Child, question: Question) -> io::Result<Answer> {
    let (input, output) = process
        .stdin
        .as_mut()
        .zip(process.stdout.as_mut())
        .expect("both are pipes");
    input.write_all(format!("{}\n", json!(question)).as_bytes()).await?;
    let length = output.read_u32_le().await?.min(ANSWER_BYTES_MAX);
    let mut answer = Vec::new();
    output.take(length.into()).read_to_end(&mut answer).await?;
    postcard::from_bytes(&answer).map_err(io::Error::other)
}
