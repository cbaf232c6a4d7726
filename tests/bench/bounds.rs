//! The goals and the guards of `make bench`.
//!
//! A **goal** is what we want. It is set before the measurement and does not follow the result; a figure that misses it says so.
//! A **guard** catches a regression: it is what the product reaches, with room for the noise between runs, and breaking it fails the run.
//! That room is at most half of the published figure, or the whole figure for a time. `tests/figures_page.rs` checks this.
//! A time or a speed that depends on the host has no guard, but its ratio to the latest release has one (`over_release.rs`).
//! Never change an estimator or a set-up to meet either.

use Bound::{AtLeast, AtMost};

#[derive(Debug, Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

const GOALS: &[(&str, Bound)] = &[
    ("default_gap_powered_off_p50_ms", AtMost(700.0)),
    ("default_ldap_over_qemu", AtMost(1.8)),
    ("native_pc_ratio_geomean", AtMost(3.0)),
    ("native_pc_ratio_held_out", AtMost(3.0)),
    ("native_pc_ratio_max", AtMost(8.0)),
    ("wear_idle_gb", AtMost(5.0)),
    ("wear_call_gb", AtMost(32.0)),
    ("wear_computing_gb", AtMost(15.0)),
    ("wear_computing_call_gb", AtMost(30.0)),
    ("latest_ratio_geomean", AtMost(1.03)),
    ("smp_pc_speedup_gcc_median", AtLeast(1.4)),
    ("smp_pc_speedup_slapd", AtLeast(1.2)),
];

const GUARDS: &[(&str, Bound)] = &[
    // Relative to the latest release: a client's longest silence at a failover, and at an upgrade.
    ("default_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    ("pc_postgres_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    ("gap_upgrade_p50_ms_over_release", AtMost(2.0)),
    // Relative to the latest release: the default installation. Two cores are overloaded with it, so single rounds differ by half.
    ("default_ldap_p50_ms_over_release", AtMost(1.45)),
    ("default_in_mb_s_over_release", AtLeast(0.7)),
    ("default_out_mb_s_over_release", AtLeast(0.7)),
    ("default_disk_mb_s_over_release", AtLeast(0.7)),
    // Relative to the latest release: the executor's time for a program. Relative to the host, these differ twofold between hosts.
    ("latest_ratio_loop", AtMost(1.3)),
    ("latest_ratio_forks", AtMost(1.3)),
    ("latest_ratio_starts", AtMost(1.3)),
    ("latest_ratio_system_calls", AtMost(1.3)),
    ("latest_ratio_sha256_c", AtMost(1.3)),
    ("latest_ratio_python_start", AtMost(1.3)),
    ("latest_ratio_python_loop", AtMost(1.3)),
    ("latest_ratio_gzip", AtMost(1.3)),
    ("latest_ratio_openssl_sha256", AtMost(1.3)),
    ("latest_ratio_openssl_aes", AtMost(1.3)),
    ("latest_ratio_openssl_primes", AtMost(1.3)),
    ("latest_ratio_copy", AtMost(1.3)),
    ("latest_ratio_floating_point", AtMost(1.3)),
    ("latest_ratio_sort", AtMost(1.3)),
    ("latest_ratio_compile", AtMost(1.3)),
    ("latest_ratio_searches", AtMost(1.3)),
    ("latest_ratio_java", AtMost(1.3)),
    ("latest_ratio_pgbench", AtMost(1.3)),
    // Relative to the host.
    ("native_pc_ratio_geomean", AtMost(4.5)),
    ("native_pc_ratio_first_eighteen", AtMost(4.2)),
    // Counts, which do not depend on the host's speed.
    ("flood_log_inputs_per_s", AtMost(50.0)),
];

/// What `bounds` has for `key` in words, and whether `value` keeps it. A value that is not a number keeps nothing.
fn judge(bounds: &[(&str, Bound)], key: &str, value: f64) -> Option<(String, bool)> {
    let (_, bound) = bounds.iter().find(|(of, _)| *of == key)?;
    Some(match *bound {
        AtLeast(bound) => (format!("at least {bound}"), value >= bound),
        AtMost(bound) => (format!("at most {bound}"), value <= bound),
    })
}

/// Whether `key` has a guard.
pub fn has_guard(key: &str) -> bool {
    GUARDS.iter().any(|(of, _)| *of == key)
}

/// The cells of a table for the goal and the guard of `key`, each with a mark if `value` does not keep it.
pub fn verdicts(key: &str, value: f64) -> [String; 2] {
    [(GOALS, "missed"), (GUARDS, "broken")].map(|(bounds, mark)| match judge(bounds, key, value) {
        None => String::new(),
        Some((bound, true)) => bound,
        Some((bound, false)) => format!("{bound}: {mark}"),
    })
}

/// A sentence for each figure that misses its goal.
pub fn missed_goals(figures: &[(String, f64)]) -> Vec<String> {
    not_kept(GOALS, figures, "misses its goal")
}

/// A sentence for each figure that breaks its guard.
pub fn broken_guards(figures: &[(String, f64)]) -> Vec<String> {
    not_kept(GUARDS, figures, "breaks its guard")
}

fn not_kept(bounds: &[(&str, Bound)], figures: &[(String, f64)], verb: &str) -> Vec<String> {
    let complaint = |(key, value): &(String, f64)| {
        let (bound, is_kept) = judge(bounds, key, *value)?;
        (!is_kept).then(|| format!("{key} is {value:.3}, and {verb} of {bound}"))
    };
    figures.iter().filter_map(complaint).collect()
}
