//! Values as people write them on a command line.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_guest::settings::spelling;
use quorate_manage::init::name;

/// A longer time counts as this one: a hundred years. Every clock can still add it.
const TIME_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// A time in seconds, as `2` or `0.5`, or with its unit.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds >= 0.0 => Ok(Duration::from_secs_f64(seconds.min(TIME_MAX.as_secs_f64()))),
        Ok(_) => Err("not a time: write 0 or more seconds".to_owned()),
        Err(_) => time(&text.to_ascii_lowercase())
            .map_err(|_| "not a number of seconds, or a time such as 90s or 5min".to_owned()),
    }
}

/// A time with its unit.
pub(crate) fn time(text: &str) -> Result<Duration, humantime::DurationError> {
    Ok(humantime::parse_duration(text)?.min(TIME_MAX))
}

pub(super) fn node(text: &str) -> Result<(String, SocketAddr), String> {
    let (node, address) = text.split_once('=').ok_or("write NAME=ADDRESS")?;
    Ok((name(node.trim())?, spelling::address(address, spelling::PEER_PORT)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_can_add_every_time() {
        for text in ["1e19", "inf", "18446744073709551615", "500000000000y"] {
            assert_eq!(seconds(text), Ok(TIME_MAX), "{text}");
        }
        assert_eq!(seconds("0.5"), Ok(Duration::from_millis(500)));
        assert!(["-1", "nan", "soon"].iter().all(|text| seconds(text).is_err()));
    }
}
