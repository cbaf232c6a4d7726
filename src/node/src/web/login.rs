//! Who is let in. The node sends a challenge; the page answers with its pass, and a signature of the token's key. So the node
//! learns nothing with which it could log in or type. The pass is checked again every second.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_guest::settings::{Config, ConfigError, Web};
use quorate_host::clock;
use quorate_protocol::log::{Operator, Pass, Signature};
use serde::Deserialize;
use serde_json::json;
use tracing::{info, warn};

use super::places::Places;
use super::socket::{End, Socket};
use super::{Host, Standing, token};

/// Connections that have logged in: of everybody, and with one token. A page has up to three with a node.
const VISITS_MAX: usize = 96;
const VISITS_OF_PASS_MAX: usize = 12;
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Refusals are logged no more often, and the logins with one token.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// What a connection is for.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(super) enum Purpose {
    Console,
    Screen { seat: u8 },
    Past,
}

/// Somebody who has logged in.
pub(super) struct WebUser {
    pub(super) pass: Pass,
    pub(super) purpose: Purpose,
    _place: Arc<String>,
}

pub(super) struct Door {
    machine: String,
    /// This node's.
    url: String,
    /// Issues passes while the log has no operators; `None`: this node's settings have some.
    root: Option<Operator>,
    revoked: Vec<String>,
    visits: Places<String>,
    /// What was logged lately: ids of passes, and `None` for a refusal.
    reported: Mutex<Vec<(Option<String>, Instant)>>,
}

impl Door {
    pub(super) fn new(config: &Config, settings: &Web) -> Result<Door, ConfigError> {
        let (name, key) = (token::ROOT.to_owned(), token::root_key(&config.cluster.key()?).public());
        Ok(Door {
            machine: config.cluster.machine.clone(),
            url: settings.nodes[&config.node].url.clone(),
            root: config.cluster.operators.is_empty().then_some(Operator { name, key }),
            revoked: settings.revoked.clone(),
            visits: Places::new(VISITS_MAX, VISITS_OF_PASS_MAX),
            reported: Mutex::default(),
        })
    }

    pub(super) async fn login(&self, socket: &mut Socket, from: IpAddr, host: &impl Host) -> Result<WebUser, End> {
        let admitted = self.admit(socket, host).await;
        match &admitted {
            Ok(WebUser { pass, .. }) if self.is_news(Some(pass.id())) => {
                let (name, issuer) = (&pass.terms.name, &pass.terms.issuer);
                info!(name, issuer, token = pass.id(), %from, "a user logged in to the browser console");
            }
            Err(End::Refused(why)) if self.is_news(None) => warn!(why, %from, "refused a login at the browser console"),
            _ => {}
        }
        admitted
    }

    async fn admit(&self, socket: &mut Socket, host: &impl Host) -> Result<WebUser, End> {
        let mut challenge = [0; 32];
        getrandom::fill(&mut challenge).map_err(|_| End::Closed)?;
        socket.say(json!({ "challenge": challenge })).await?;
        let answer = postcard::from_bytes::<(Pass, Signature, Purpose)>(&socket.bytes().await?).ok();
        let answer = answer.filter(|(pass, signature, _)| pass.is_held(&challenge, &self.url, signature));
        let (pass, _, purpose) = answer.ok_or(End::Refused("The token is damaged. Copy all of it."))?;
        self.check(&pass, &host.standing(pass.id()).await?, clock::wall_ns())?;
        let full = End::Refused("Too many pages are open. Close one.");
        let _place = self.visits.take(pass.id()).ok_or(full)?;
        Ok(WebUser { pass, purpose, _place })
    }

    /// Returns when `pass` no longer lets its holder in.
    pub(super) async fn watch(&self, pass: &Pass, host: &impl Host) -> Result<Infallible, End> {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.check(pass, &host.standing(pass.id()).await?, clock::wall_ns())?;
        }
    }

    fn check(&self, pass: &Pass, standing: &Standing, now_ns: u64) -> Result<(), End> {
        let log = standing.log.ok_or(End::Closed)?;
        let root = self.root.iter().filter(|_| standing.operators.is_empty());
        let issuer = root
            .chain(&standing.operators)
            .find(|issuer| issuer.name == pass.terms.issuer);
        let is_for_here = pass.terms.log == log && pass.terms.machine == self.machine;
        if !is_for_here || !issuer.is_some_and(|issuer| pass.is_signed_by(&issuer.key)) {
            Err(End::Refused(
                "The token is for another machine, or its issuer is not an operator.",
            ))
        } else if pass.terms.have_ended(now_ns) {
            Err(End::Refused("The token has expired. Get a new one."))
        } else if self.revoked.contains(&pass.id()) {
            Err(End::Refused("The token was revoked."))
        } else {
            Ok(())
        }
    }

    fn is_news(&self, what: Option<String>) -> bool {
        let mut reported = self.reported.lock().expect("no panic while it is held");
        reported.retain(|(_, at)| at.elapsed() < REPORT_EVERY);
        let is_news = reported.len() < VISITS_MAX && reported.iter().all(|(other, _)| *other != what);
        reported.extend(is_news.then(|| (what, Instant::now())));
        is_news
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::log::Chain;
    use quorate_protocol::log::pass::Terms;
    use quorate_protocol::log::signing::NodeKey;

    use super::*;

    fn issuer(name: &str, secret: u8) -> (Operator, Pass) {
        let key = NodeKey::new([secret; 32]);
        let terms = Terms {
            issuer: name.into(),
            name: "bob".into(),
            holder: NodeKey::new([9; 32]).public(),
            log: Chain([1; 32]),
            machine: "door".into(),
            expires_s: 1,
            expires_agreed_s: 1,
            may_type: true,
            rights: Default::default(),
        };
        (
            Operator {
                name: name.into(),
                key: key.public(),
            },
            terms.sign(&key),
        )
    }

    #[test]
    fn the_door_is_closed_in_doubt() {
        let [(root, of_root), (alice, of_alice), (_, forged)] =
            [issuer("root", 1), issuer("alice", 2), issuer("alice", 3)];
        let mut door = Door {
            machine: "door".into(),
            url: String::new(),
            root: Some(root),
            revoked: Vec::new(),
            visits: Places::new(1, 1),
            reported: Mutex::default(),
        };
        let admits = |door: &Door, log: Option<u8>, operators: &[Operator], now_ns| {
            let (log, operators) = (log.map(|log| Chain([log; 32])), operators.to_vec());
            let standing = Standing {
                log,
                operators,
                ..Standing::default()
            };
            [&of_root, &of_alice, &forged].map(|pass| door.check(pass, &standing, now_ns).is_ok())
        };
        let alice = &[alice];
        assert_eq!(admits(&door, Some(1), &[], 0), [true, false, false]);
        assert_eq!(admits(&door, Some(1), alice, 0), [false, true, false]);
        assert_eq!(admits(&door, Some(1), alice, 1_000_000_000), [false; 3]);
        assert_eq!(admits(&door, Some(2), alice, 0), [false; 3]);
        assert_eq!(admits(&door, None, &[], 0), [false; 3]);
        door.machine.push('2');
        assert_eq!(admits(&door, Some(1), alice, 0), [false; 3]);
        door.machine.pop();
        door.root = None;
        assert_eq!(admits(&door, Some(1), &[], 0), [false; 3]);
        door.revoked.push(of_alice.id());
        assert_eq!(admits(&door, Some(1), alice, 0), [false; 3]);
    }
}
