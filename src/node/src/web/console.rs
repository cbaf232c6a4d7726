//! A page's main connection. Every node tells the page how the cluster is, and which of its orders have counted. The node that
//! the page has chosen also sends serial output, and takes orders.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use quorate_protocol::log::pass::{Rights, Terms};
use quorate_protocol::log::{Index, Order, Pass, Payload};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use super::socket::{End, Socket};
use super::transcript::Piece;
use super::{Host, Site, Standing};
use crate::admin::Status;
use crate::admin::{CheckpointStatus, NodeState, Refusal};
use crate::screen::Seats;

/// The page leaves a node that misses several reports.
const REPORT_EVERY: Duration = Duration::from_millis(250);
/// An order for which the node had no room is offered again after this time. The later ones wait in the socket.
const RETRY: Duration = Duration::from_millis(50);
/// A megabyte of serial output a second: a browser cannot refuse what it has no time to show.
const NS_PER_BYTE: u64 = 1000;

/// What a page sends.
#[derive(Debug, Deserialize)]
enum Request {
    /// Serial output after this entry, or no more of it. A mark divides the answers to the last request from those to this one.
    Serial(Option<Index>),
    /// Without its pass: that is the one of the login.
    Order(Box<Order>),
}

pub(super) async fn serve<H: Host>(socket: &mut Socket, pass: &Pass, site: &Site<H>) -> Result<Infallible, End> {
    let began_ms = site.host.standing(pass.id()).await?.began.0 / 1_000_000;
    let seats = site.host.seats().map_or(0, Seats::count);
    let (rights, mut sampled_s) = (pass.terms.rights, 0);
    let Terms {
        name,
        expires_s,
        may_type,
        ..
    } = &pass.terms;
    let terms = json!({ "name": name, "expires_s": expires_s, "may_type": may_type, "rights": rights });
    let welcome = json!({
        "terms": terms, "past_s": site.settings.past_s, "began_ms": began_ms, "seats": seats, "marks_serial": true,
    });
    socket.say(json!({ "welcome": welcome })).await?;
    let mut reports = interval(REPORT_EVERY);
    reports.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut seen, mut due) = (None::<Index>, Instant::now());
    let (mut waiting, mut offer_at) = (None, Instant::now());
    let mut recorded = pin!(super::recorded::messages(&*site.host, rights));
    loop {
        let output = async move {
            if due > Instant::now() + REPORT_EVERY {
                sleep_until(due).await;
            }
            site.transcript.after(seen.unwrap_or_default()).await
        };
        tokio::select! {
            _ = reports.tick() => {
                seen = seen.map(|seen| site.transcript.skip_silence(seen));
                let Standing { anchor, sessions, .. } = site.host.standing(pass.id()).await?;
                let status = overview(&site.host.status().await?, rights);
                let samples = if rights.graphs { site.host.history(sampled_s).await? } else { Vec::new() };
                sampled_s = samples.last().map_or(sampled_s, |sample| sample.at_s);
                let snapshots = if rights.snapshots { site.host.snapshots().await.ok() } else { None };
                let report = json!({
                    "status": status, "anchor": anchor, "sessions": sessions, "seen": seen, "samples": samples, "snapshots": snapshots,
                });
                socket.say(report).await?;
            }
            Some(message) = recorded.next() => socket.say(message).await?,
            (piece, has_gap) = output, if seen.is_some() => {
                seen = Some(piece.index);
                due = due.max(Instant::now()) + Duration::from_nanos(NS_PER_BYTE * piece.bytes.len() as u64);
                socket.send(frame(&piece, has_gap)).await?;
            }
            request = socket.receive(), if waiting.is_none() => match request? {
                Request::Serial(after) => {
                    seen = after;
                    socket.say(json!({ "serial_mark": true })).await?;
                }
                Request::Order(order) => {
                    let order = waiting.insert(checked(order, pass).ok_or(End::Closed)?);
                    offer_at = site.allowances.spend(pass.id(), order.encoded_bytes_max(), Instant::now());
                }
            },
            () = sleep_until(offer_at), if waiting.is_some() => {}
        }
        if let Some(order) = waiting.take_if(|_| offer_at <= Instant::now()) {
            match site.host.try_offer(order.clone()).await {
                Ok(true) => {}
                Ok(false) => (waiting, offer_at) = (Some(order), Instant::now() + RETRY),
                Err(Refusal(why)) => socket.say(json!({ "declined": why })).await?,
            }
        }
    }
}

/// `order` with its pass; `None`: no page would send it. Without operators, nobody else checks its signature.
fn checked(mut order: Box<Order>, pass: &Pass) -> Option<Payload> {
    let is_signed = order.is_signed_by(&pass.terms.holder);
    order.pass = Some(Box::new(pass.clone()));
    Some(Payload::Order(order)).filter(|payload| is_signed && payload.check().is_ok())
}

/// Index and agreed time in milliseconds (8 bytes each, little-endian), 1 after a gap or else 0, and the output.
fn frame(Piece { index, time, bytes }: &Piece, has_gap: bool) -> Vec<u8> {
    let numbers = [index.0, time.0 / 1_000_000].map(u64::to_le_bytes);
    [numbers.as_flattened(), &[has_gap.into()], bytes].concat()
}

/// What the page shows. A visitor is no operator, and does not learn where the database is.
fn overview(status: &Status, rights: Rights) -> serde_json::Value {
    let checkpoint = status.checkpoint.map(|it| CheckpointStatus {
        age_ms: it.age_ms.filter(|_| rights.ages),
        ..it
    });
    let troubles = status.guest.iter().flat_map(|guest| &guest.troubles);
    json!({
        "machine": status.machine,
        "state": NodeState::from(status.readiness),
        "term": status.term,
        "committed": status.committed,
        "time_ms": status.agreed_time_ns / 1_000_000,
        "activity": status.activity,
        "has_crashed": status.crash.is_some() || status.stopped.is_some(),
        "append_p50_us": status.append_p50_us,
        "store_available": status.store_available,
        "store_members": status.store_members,
        "tolerance": status.survey().map(|survey| survey.tolerance),
        "addresses": status.addresses,
        "troubles": Vec::from_iter(troubles.map(|it| json!({ "trouble": it, "text": it.to_string() }))),
        "agent": status.guest.as_ref().map(|guest| &guest.agent),
        "replay": status.replay.map(|it| it.to_string()),
        "checkpoint": checkpoint,
        "backup": status.backup.filter(|_| rights.ages),
        "nodes": status.nodes,
        "peers": status.peers,
        "hosts": status.hosts,
        "health": Vec::from_iter(status.health.iter().map(crate::load::HostVerdict::of)),
    })
}
