//! `quorate check-config`.

use std::fmt::Write as _;

use quorate_guest::settings::Config;
use quorate_manage::verdict::{Past, judge_on_host};
use quorate_node::node::check_hooks;
use quorate_node::screen::Tls;
use quorate_node::web;

use super::{Exit, Failure};
use crate::output::print;

/// Prints the settings as they are used, the digest that must be equal on all nodes with what goes into it,
/// and what the engine uses of this host's processor, which may differ.
pub(super) fn check_config(config: &Config) -> Result<(), Failure> {
    config.cluster.key()?;
    check_hooks(&config.hooks)?;
    config.vnc.as_ref().map(Tls::load).transpose()?;
    let named = config.cluster.web.as_ref().filter(|web| web.certificate.is_some());
    named.map(web::acceptor).transpose()?;
    let files = judge_on_host(config, Past::of(config))?;
    let digest = config.cluster.digest(files.hashes());
    let settings = toml::to_string(config)
        .map_err(|error| Failure::new(Exit::Data, format!("the settings cannot be printed: {error}"), ""))?;
    let mut text = format!("{settings}\n# digest {}\n", hex::encode(digest.digest));
    for (name, value) in &digest.parts {
        let _ = writeln!(text, "# digest of {name}: {value}");
    }
    let guest = &config.cluster.guest;
    if guest.board == "pc-x86-64" && guest.hardware.is_none() {
        text += "# this PC has hardware version 1; most systems besides Linux need hardware = 4 in [guest]: see guests.md\n";
    }
    if guest.hardware == Some(2) {
        text += "# this PC has hardware version 2; the virtio drivers of FreeBSD need hardware = 4 in [guest]: see guests.md\n";
    }
    if config.cluster.checkpoint.every_s.is_none() {
        text += "# the settings have no every_s, so checkpoints come by need, and its value above does not apply\n";
    }
    if config.cluster.keeps_blocks_on_nodes() {
        text += "# the blocks of checkpoints stay on the nodes\n";
    }
    // Not in the digest: it changes with an upgrade.
    let _ = writeln!(text, "# engine: {}", machine::ENGINE_ID);
    // Nodes may differ in it.
    let _ = writeln!(
        text,
        "# host CPU features that the engine uses: {}",
        machine::host_processor().join(" ")
    );
    print(text.as_bytes())
}
