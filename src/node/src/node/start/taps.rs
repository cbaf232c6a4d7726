//! Opens a node's TAPs.

use std::time::{Duration, Instant};

use machine::board::Board;
use netbridge::tap::Options;
use netbridge::{Tap, TapError};
use quorate_guest::settings::Config;

use crate::node::watched;

/// Time between two attempts to open the TAP, and how long one that another process holds is waited for: the guard of a node that
/// died needs some milliseconds to notice.
const TAP_RETRY: Duration = Duration::from_millis(100);
const TAP_HELD_MAX: Duration = Duration::from_secs(1);
/// `quorate lan` has made those of a new NIC by then.
const TAP_MADE_WITHIN: Duration = Duration::from_secs(10);

/// The TAP of a network card, and the one that announces the route.
pub(super) struct Taps {
    pub guest: Tap,
    pub announcing: Option<Tap>,
}

/// Open the TAPs of these network cards. One that is not there is waited for if it was (`again`); otherwise whoever started the
/// node is told what to do.
pub(super) async fn open_taps(
    config: &Config,
    settings: &[quorate_guest::settings::Tap],
    again: bool,
) -> Result<Vec<Taps>, TapError> {
    let (started, board) = (Instant::now(), Board::find(&config.cluster.guest.board));
    let options = Options {
        large_segments: board.is_some_and(Board::takes_large_segments),
        ..Options::default()
    };
    let open = |name: &str| Tap::open(name, options);
    let open_both = |of_nic: &quorate_guest::settings::Tap| {
        let guest = open(&of_nic.name)?;
        let announcing = of_nic.announce.as_deref().map(open).transpose()?;
        Ok(Taps { guest, announcing })
    };
    // This host may have been down when the guest got a NIC.
    let is_coming = || config.usual_further_taps().next().is_some() && started.elapsed() < TAP_MADE_WITHIN;
    loop {
        match settings.iter().map(open_both).collect() {
            Err(TapError::InUse { .. }) if started.elapsed() < TAP_HELD_MAX => {}
            Err(TapError::MayNotCreate { .. }) if again || is_coming() => watched::wait_for("waiting for its TAP"),
            result => return result,
        }
        tokio::time::sleep(TAP_RETRY).await;
    }
}
