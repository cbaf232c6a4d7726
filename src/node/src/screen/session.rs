//! One viewer after its handshake. Its messages are read and its updates are written side by side, so a key never waits for a
//! picture.

use std::io;
use std::time::{Duration, Instant};

use machine::Picture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, BufReader};
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Seats;
use super::encode::{Encoder, Wishes};
use super::hand::Hand;
use super::message::{self, Area, Message, PixelFormat};
use super::security::{self, HANDSHAKE_MAX, counted, say};

/// A viewer that does not take an update in this time is gone.
const UPDATE_MAX: Duration = Duration::from_secs(120);

/// What a viewer may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It sees the screen; its keys and pointer are ignored.
    Watch,
    /// It also uses keyboard and pointer, unless the seats [are locked](Seats::are_locked).
    Use,
}

/// What the viewer has asked for.
#[derive(Debug, Clone, Default)]
struct Asked {
    wishes: Wishes,
    /// It waits for an update,
    waits: bool,
    /// which must have this area.
    again: Option<Area>,
}

/// Serves the screen of `seat` to a VNC viewer until it leaves or the node stops. The caller has checked who the viewer is, and
/// limits how many there are.
///
/// # Errors
/// The stream broke, the viewer broke the protocol, or there is no such seat.
pub async fn serve(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    seats: &Seats,
    seat: u8,
    access: Access,
) -> io::Result<()> {
    timeout(HANDSHAKE_MAX, security::admit(&mut stream)).await??;
    run(stream, seats, seat, access).await
}

/// The same after the handshake.
pub(super) async fn run(
    stream: impl AsyncRead + AsyncWrite,
    seats: &Seats,
    seat: u8,
    access: Access,
) -> io::Result<()> {
    let (from, to) = tokio::io::split(stream);
    let mut from = BufReader::new(from);
    // Whether it wants the screen for itself (RFC 6143 7.3.1): nobody gets that.
    timeout(HANDSHAKE_MAX, from.read_u8()).await??;
    let pictures = seats.watch(seat)?;
    let mut title = format!("{}, seat {seat}", seats.machine());
    if access == Access::Use && seats.are_locked() {
        title += " (view only: operators type through `quorate screen`)";
    }
    let hand = (access == Access::Use).then(|| Hand::new(seat, seats.inputs().clone()));
    let (hand, asked) = (hand.transpose()?, watch::Sender::default());
    let shown = async {
        match show(to, &title, pictures, &asked).await {
            // A viewer may type and leave at once: its last keys are still to be read.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => sleep(UPDATE_MAX).await,
            shown => shown?,
        }
        Ok(())
    };
    tokio::select! {
        done = listen(from, seats, hand, &asked) => done,
        done = shown => done,
        () = seats.inputs().closed() => Ok(()),
    }
}

async fn listen(
    mut from: impl AsyncRead + Unpin,
    seats: &Seats,
    hand: Option<Hand>,
    asked: &watch::Sender<Asked>,
) -> io::Result<()> {
    while let Some((message, _)) = message::read(&mut from).await? {
        match (message, &hand) {
            (Message::Format(format), _) => asked.send_modify(|asked| asked.wishes.format = format),
            (Message::Encodings(encodings), _) => asked.send_modify(|asked| asked.wishes.encodings = encodings),
            (Message::Request(again), _) => asked.send_modify(|asked| {
                asked.waits = true;
                asked.again = asked.again.into_iter().chain(again).reduce(Area::with);
            }),
            (Message::Event(event), Some(hand)) if !seats.are_locked() => hand.send(event).await?,
            (Message::Event(_) | Message::Ignored, _) => {}
        }
        tokio::task::coop::consume_budget().await; // a flood of messages must not keep the thread
    }
    Ok(())
}

async fn show(
    mut to: impl AsyncWrite + Unpin,
    title: &str,
    mut pictures: watch::Receiver<Option<Picture>>,
    asked: &watch::Sender<Asked>,
) -> io::Result<()> {
    let first = newest(&mut pictures).await?;
    let size = [first.width(), first.height()].map(u16::to_be_bytes);
    let mut encoder = Encoder::new(&first);
    drop(first);
    say(
        &mut to,
        &[size.as_flattened(), &PixelFormat::OURS, &counted(title)].concat(),
    )
    .await?;
    let mut requests = asked.subscribe();
    loop {
        let picture = newest(&mut pictures).await?;
        let Asked { wishes, waits, again } = requests.borrow_and_update().clone();
        if !waits || again.is_none() && encoder.has_sent(&picture) {
            tokio::select! {
                _ = requests.changed() => continue,
                _ = pictures.changed(), if waits => continue,
            }
        }
        asked.send_modify(|asked| (asked.waits, asked.again) = (false, None));
        let began = Instant::now();
        let update;
        (update, encoder) = spawn_blocking(move || (encoder.update(&picture, &wishes, again), encoder)).await?;
        let took = began.elapsed();
        match update {
            Some(update) => timeout(UPDATE_MAX, say(&mut to, &update)).await??,
            None => asked.send_modify(|asked| asked.waits = true),
        }
        sleep(took).await; // a viewer gets half a processor at most
    }
}

async fn newest(pictures: &mut watch::Receiver<Option<Picture>>) -> io::Result<Picture> {
    let picture = pictures.wait_for(Option::is_some).await.map_err(io::Error::other)?;
    Ok(picture.clone().expect("that was waited for"))
}
