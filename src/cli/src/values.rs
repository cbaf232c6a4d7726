//! Values as people write them on a command line.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_guest::settings::spelling;
use quorate_manage::init::name;

/// A time in seconds, as `2` or `0.5`, or with its unit.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    let Ok(seconds) = text.parse::<f64>() else {
        let time = humantime::parse_duration(&text.to_ascii_lowercase());
        return time.map_err(|_| "not a number of seconds, or a time such as 90s or 5min".to_owned());
    };
    Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
}

pub(super) fn node(text: &str) -> Result<(String, SocketAddr), String> {
    let (node, address) = text.split_once('=').ok_or("write NAME=ADDRESS")?;
    Ok((name(node.trim())?, spelling::address(address, spelling::PEER_PORT)?))
}
