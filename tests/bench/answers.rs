//! Whether the answers of a server next door reach the guest, through whichever of three nodes they enter.

use harness::lab::{Lab, Setup};
use harness::traffic::Guest;

use crate::{Figures, setups};

/// UDP exchanges, each from a new socket of the guest.
const QUESTIONS: usize = 10_000;

pub fn measure(figures: &mut Figures) {
    let setup = Setup {
        network_extra: "forward = ['tcp/22', 'tcp/389']\n",
        ..setups::debian()
    };
    let lab = Lab::start(&setup).expect("the benchmarks need root and PostgreSQL");
    let lost = Guest::log_in().lost_answers(&lab, QUESTIONS);
    figures.add("answers_lost_of_10000", lost as f64);
    lab.assert_digests_equal();
}
