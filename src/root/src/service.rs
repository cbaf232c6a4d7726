//! `quorate lan`, which runs beside a node as root.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::mpsc;

use quorate_guest::settings::Config;
use quorate_host::failure::Failure;
use quorate_node::lan::{self, Responder};
use tokio::sync::watch;

use super::keeper::Keeper;
use super::tap;
use super::ways::Wanted;

/// Is the node's responder, while a `Keeper` looks after the host on a thread of its own. It follows the settings as they are edited.
///
/// `file`: the node's settings.
pub fn lan(file: &Path) -> Result<(), Failure> {
    let (mut config, mut taps) = (Config::for_root(file)?, None);
    let (mut responder, mut named) = (Responder::new(&config), BTreeMap::<IpAddr, usize>::new());
    let (to_keeper, turns) = mpsc::sync_channel::<Wanted>(1);
    let (to_responder, routers) = watch::channel(Vec::new());
    let keep = move || {
        let mut keeper = Keeper::new();
        for wanted in turns {
            keeper.keep(wanted);
            to_responder.send_replace(keeper.routers.clone());
        }
    };
    let keeper = std::thread::Builder::new().name("keeper".into()).spawn(keep);
    keeper.map_err(|error| Failure::io(&error, format!("a thread cannot be started: {error}"), ""))?;
    loop {
        for nic in 0..config.taps.len() {
            named.extend(lan::external(&config, nic).into_iter().map(|address| (address, nic)));
        }
        let of_nic = |nic| {
            named
                .iter()
                .filter(move |(_, of)| **of == nic)
                .map(|(address, _)| *address)
        };
        let floating = lan::floating_among(&config, |nic| of_nic(nic).collect());
        // A keeper that is still at work gets the next one.
        let _ = to_keeper.try_send(Wanted {
            config: config.clone(),
            floating: floating.clone(),
            agreed: responder.agreed().to_vec(),
        });
        let fix = "run it as root: it needs CAP_NET_RAW";
        let failed = |error: io::Error| Failure::io(&error, format!("a packet socket cannot be opened: {error}"), fix);
        responder.follow(&config, routers.borrow().clone());
        responder.serve(floating).map_err(failed)?;
        config = Config::for_root(file).unwrap_or(config); // somebody is editing them
        make_further_taps(file, &config, &mut taps).unwrap_or_else(|failure| tap::warn(&failure));
    }
}

/// So a NIC is added without a command on each host. `seen`: the TAPs at the last call.
fn make_further_taps(file: &Path, config: &Config, seen: &mut Option<Vec<String>>) -> Result<(), Failure> {
    if let Some(proposed) = config.asked_for_taps(file) {
        tap::prepare(&proposed, config)?;
    }
    let names = Vec::from_iter(config.usual_further_taps().map(|tap| tap.name.clone()));
    let before = seen.replace(names.clone());
    let is_new = |name: &String| {
        before
            .as_ref()
            .map_or(!tap::exists(name), |before| !before.contains(name))
    };
    match names.iter().any(is_new) {
        true => tap::create(config),
        false => Ok(()),
    }
}
