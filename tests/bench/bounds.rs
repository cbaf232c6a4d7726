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

/// Nodes vote on their state once in this time.
const VOTE_S: f64 = 1.0;
/// The guest's 512 MB and 600 MB for the node; each GiB that the guest has written adds to it.
const NODE_MB: f64 = 512.0 + 600.0;
const PER_GB_MB: f64 = 30.0;

const GOALS: &[(&str, Bound)] = &[
    ("priorities_ratio", AtMost(1.3)),
    ("i386_ratio_geomean", AtMost(1.4)),
    ("i386_ratio_max", AtMost(2.5)),
    ("latest_ratio_geomean", AtMost(1.03)),
    ("serving_latest_guest_over_release", AtMost(1.03)),
    ("serving_latest_pgbench_over_release", AtLeast(1.5)),
    ("serving_forking_over_release_min", AtLeast(1.3)),
    ("small_host_ratio_geomean", AtMost(2.0)),
    ("small_host_ratio_max", AtMost(5.0)),
    ("requests_1_time_ratio", AtMost(1.05)),
    ("requests_1_p99_ratio", AtMost(1.05)),
    ("requests_32_time_ratio", AtMost(1.05)),
    ("serving_latest_redis_guest_over_release", AtMost(0.7)),
    ("serving_latest_nginx_guest_over_release", AtMost(0.7)),
    ("serving_latest_redis_cpu_over_release", AtMost(0.95)),
    ("serving_latest_nginx_cpu_over_release", AtMost(0.95)),
    ("open_grants_idle_cpu_percent_ratio", AtMost(0.5)),
    ("open_grants_failover_ms_ratio", AtMost(1.25)),
    ("default_gap_powered_off_p50_ms", AtMost(700.0)),
    ("default_gap_lost_network_p50_ms", AtMost(500.0)),
    ("portable_ldap_ratio", AtMost(1.15)),
    ("portable_in_ratio", AtLeast(0.7)),
    ("probes_idle_cpu_ratio", AtMost(1.1)),
    ("crowd_after_pause_s", AtMost(10.0)),
    ("overloaded_takeovers", AtMost(0.0)),
    ("overloaded_given_up", AtMost(0.0)),
    ("default_ldap_over_qemu", AtMost(1.8)),
    ("serving_single_over_qemu", AtLeast(1.5)),
    ("serving_held_out_over_qemu", AtLeast(1.5)),
    ("serving_cpu_over_release", AtMost(0.5)),
    ("serving_held_out_cpu_over_release", AtMost(0.5)),
    ("serving_vcpus_speedup_min", AtLeast(1.0)),
    ("bytes_received_writes", AtMost(2.5)),
    ("bytes_written_writes", AtMost(1.5)),
    ("kept_per_byte", AtMost(1.3)),
    ("bytes_received_cpu_over_executor", AtMost(1.5)),
    ("bytes_written_cpu_over_executor", AtMost(0.6)),
    ("bytes_written_over_alone", AtLeast(0.6)),
    ("bytes_received_over_alone", AtLeast(0.35)),
    ("bytes_echo_beside_over_alone", AtMost(5.0)),
    ("release_echo_ms_ratio", AtMost(1.1)),
    ("release_gap_ms_ratio", AtMost(1.1)),
    ("release_idle_mb_per_hour_ratio", AtMost(0.5)),
    ("steady_key_value_p99_ratio", AtMost(2.0)),
    ("steady_redis_p99_ratio", AtMost(2.0)),
    ("steady_pgbench_p99_ratio", AtMost(2.0)),
    ("steady_key_value_longest_ms", AtMost(50.0)),
    ("steady_redis_longest_ms", AtMost(50.0)),
    ("steady_pgbench_longest_ms", AtMost(50.0)),
    ("steady_filling_longest_ms", AtMost(50.0)),
    ("steady_snapshot_longest_ms", AtMost(50.0)),
    ("steady_lost", AtMost(0.0)),
    ("steady_withdrawals", AtMost(0.0)),
    ("steady_disk_withdrawals", AtMost(0.0)),
    ("steady_large_longest_ratio", AtMost(1.5)),
    ("gray_stall_left_s", AtMost(3.0)),
    ("gray_slow_left_s", AtMost(10.0)),
    ("gray_p99_ratio", AtMost(2.0)),
    ("gray_p99_worst_ratio", AtMost(2.0)),
    ("gray_frozen_ratio", AtMost(2.0)),
    ("gray_deaf_ratio", AtMost(2.0)),
    // Half a second and eight of its commits.
    ("gray_slow_voter_s", AtMost(2.1)),
    ("gray_far_voter_s", AtMost(1.14)),
    ("gray_crowded_moves", AtMost(0.0)),
    ("gray_ssd_moves", AtMost(0.0)),
    ("wear_idle_gb", AtMost(5.0)),
    ("wear_call_gb", AtMost(32.0)),
    ("wear_computing_gb", AtMost(15.0)),
    ("wear_computing_call_gb", AtMost(30.0)),
    ("wear_key_value_gb", AtMost(300.0)),
    ("quiet_cpu_percent_ratio", AtMost(0.4)),
    ("quiet_rejoin_s_ratio", AtMost(1.5)),
    ("recorder_cpu_ratio", AtMost(1.05)),
    ("recorder_writes_ratio", AtMost(1.05)),
    ("scatter_over_alone", AtMost(1.2)),
    ("qemu_ratio_boot", AtMost(0.9)),
    ("one_node_in_over_qemu", AtLeast(0.8)),
    ("long_last_over_first", AtLeast(0.9)),
    ("native_ratio_geomean", AtMost(3.2)),
    ("native_pc_ratio_geomean", AtMost(3.0)),
    ("native_pc_ratio_held_out", AtMost(3.0)),
    ("native_pc_ratio_max", AtMost(8.0)),
    ("encodings_ratio_max", AtMost(30.0)),
    ("encodings_ticks_spread", AtMost(20.0)),
    ("replicated_over_local", AtLeast(0.8)),
    ("smp_pc_speedup_gcc_median", AtLeast(1.4)),
    ("smp_pc_speedup_slapd", AtLeast(1.2)),
    ("smp_pc_over_arm64_sha256", AtLeast(0.9)),
    ("smp_pc_over_arm64_gcc", AtLeast(0.9)),
    ("smp_pc_over_arm64_slapd", AtLeast(0.9)),
    ("smp_pc_over_arm64_fork", AtLeast(0.9)),
    ("written_confirmed_per_byte_ratio", AtMost(1.0)),
    ("idle_pc_cpu_percent", AtMost(3.0)),
    ("idle_statements_per_s", AtMost(30.0)),
    ("sqlite_idle_statements_per_s", AtMost(30.0)),
];

const GUARDS: &[(&str, Bound)] = &[
    // Relative to the latest release: a client's longest silence at a failover.
    ("default_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    ("pc_postgres_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    ("built_in_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    ("built_in_gap_shut_down_p50_ms_over_release", AtMost(1.5)),
    ("gap_sequencer_streaming_p50_ms_over_release", AtMost(1.5)),
    ("gap_sequencer_silent_streaming_p50_ms_over_release", AtMost(1.5)),
    ("gap_sequencer_cut_streaming_p50_ms_over_release", AtMost(1.5)),
    ("switch_gap_powered_off_p50_ms_over_release", AtMost(1.5)),
    // Relative to the latest release: an administrator's commands.
    ("built_in_installed_s_over_release", AtMost(1.5)),
    ("gap_upgrade_p50_ms_over_release", AtMost(2.0)),
    ("snapshot_gap_ms_over_release", AtMost(1.3)),
    ("node_remove_gap_ms_over_release", AtMost(1.9)),
    ("node_add_gap_ms_over_release", AtMost(2.0)),
    // Relative to the latest release: the guest's speed, and what an idle guest costs.
    ("processor_boot_over_release", AtMost(1.25)),
    ("processor_loop_over_release", AtMost(1.15)),
    ("processor_fork_over_release", AtMost(1.15)),
    ("processor_sha256_over_release", AtMost(1.15)),
    ("processor_syscall_over_release", AtMost(1.15)),
    ("effective_ticks_per_s_over_release", AtLeast(0.85)),
    ("echo_p50_ms_over_release", AtMost(1.25)),
    ("echo_sequencer_p50_ms_over_release", AtMost(1.25)),
    ("tcp_in_mb_s_over_release", AtLeast(0.8)),
    ("tcp_out_mb_s_over_release", AtLeast(0.8)),
    ("checkpoint_ticks_per_s_over_release", AtLeast(0.9)),
    ("checkpoint_append_p99_ms_over_release", AtMost(1.5)),
    ("scatter_s_over_release", AtMost(1.3)),
    ("idle_pc_cpu_percent_over_release", AtMost(1.25)),
    ("idle_linux_cpu_percent_over_release", AtMost(1.25)),
    // Relative to QEMU.
    ("qemu_ratio_uefi_boot", AtMost(0.77)),
    ("x86_qemu_ratio_boot", AtMost(0.65)),
    ("x86_qemu_ratio_loop", AtMost(0.85)),
    ("x86_qemu_ratio_fork", AtMost(0.48)),
    ("x86_qemu_ratio_sha256", AtMost(0.51)),
    ("x86_qemu_ratio_syscall", AtMost(0.65)),
    ("qemu_pc_ratio_max", AtMost(0.66)),
    ("icount_ahead", AtLeast(4.0)),
    ("ldap_over_qemu", AtMost(1.7)),
    ("serving_single_over_qemu", AtLeast(1.0)),
    ("serving_held_out_over_qemu", AtLeast(1.3)),
    // Relative to release 0.3.0.
    ("serving_held_out_cpu_over_release", AtMost(1.0)),
    ("serving_cpu_over_release", AtMost(0.94)),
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
    // Relative to the latest release: the time of a PC with two processors.
    ("smp_latest_ratio_sha256", AtMost(1.2)),
    ("smp_latest_ratio_gcc", AtMost(1.2)),
    ("smp_latest_ratio_slapd", AtMost(1.2)),
    ("smp_latest_ratio_fork", AtMost(1.2)),
    // Relative to the host, and to the database.
    ("native_ratio_geomean", AtMost(5.5)),
    ("native_pc_ratio_geomean", AtMost(4.5)),
    ("native_pc_ratio_first_eighteen", AtMost(4.2)),
    ("echo_over_append_20ms", AtMost(1.15)),
    ("append_tls_ratio", AtMost(1.1)),
    ("db_bytes_per_frame_byte", AtMost(1.2)),
    // Relative to the same guest without replication, distance, probes, a second processor, or nine tenths of the data.
    ("replicated_over_local", AtLeast(0.7)),
    ("busy_speed_20ms", AtLeast(0.95)),
    ("probes_idle_cpu_ratio", AtMost(1.25)),
    ("serving_vcpus_speedup_min", AtLeast(0.7)),
    ("smp_over_twins_sha256", AtLeast(0.75)),
    ("smp_over_twins_gcc", AtLeast(0.58)),
    ("smp_speedup_slapd", AtLeast(1.0)),
    ("smp_speedup_fork", AtLeast(0.85)),
    ("written_confirmed_per_byte_ratio", AtMost(1.25)),
    ("written_restart_ratio", AtMost(2.0)),
    // The default installation. Two cores are overloaded with it, so single rounds differ by half.
    ("default_ldap_p50_ms_over_release", AtMost(1.45)),
    ("default_in_mb_s_over_release", AtLeast(0.7)),
    ("default_out_mb_s_over_release", AtLeast(0.7)),
    ("default_disk_mb_s_over_release", AtLeast(0.7)),
    ("gray_deaf_ratio", AtMost(1.75)),
    ("gray_crowded_moves", AtMost(0.0)),
    ("gray_ssd_moves", AtMost(0.0)),
    // A server of real size.
    ("steady_lost", AtMost(0.0)),
    ("steady_withdrawals", AtMost(0.0)),
    ("steady_disk_withdrawals", AtMost(0.0)),
    ("steady_pgbench_p99_ratio", AtMost(1.5)),
    ("wear_key_value_gb", AtMost(300.0)),
    // The manual's table of what a host needs.
    ("kept_disk_over_sizing", AtMost(0.69)),
    ("kept_memory_over_sizing", AtMost(0.81)),
    // The built-in store, and backups.
    ("built_in_member_mb", AtMost(84.0)),
    ("backup_per_byte_ratio", AtMost(0.98)),
    ("backup_1gb_second_ratio", AtMost(0.042)),
    ("backup_10gb_second_ratio", AtMost(0.019)),
    ("backup_1gb_peak_mb", AtMost(200.0)),
    ("backup_10gb_peak_mb", AtMost(210.0)),
    // Relative to another build. A 99th percentile has more noise than a median.
    ("echo_p50_ms_ratio", AtMost(1.1)),
    ("flood_echo_p99_ms_ratio", AtMost(1.25)),
    ("flood_log_inputs_per_s_ratio", AtMost(1.25)),
    ("image_long_reads_over_baseline", AtLeast(0.9)),
    ("image_short_reads_over_baseline", AtLeast(0.9)),
    ("x86_baseline_ratio_boot", AtMost(1.05)),
    ("x86_baseline_ratio_loop", AtMost(1.05)),
    ("x86_baseline_ratio_fork", AtMost(1.05)),
    ("x86_baseline_ratio_sha256", AtMost(1.05)),
    ("x86_baseline_ratio_syscall", AtMost(1.05)),
    // Relative to hardware version 1.
    ("pc_versions_ratio_boot", AtMost(1.05)),
    ("pc_versions_ratio_loop", AtMost(1.05)),
    ("pc_versions_ratio_fork", AtMost(1.05)),
    ("pc_versions_ratio_sha256", AtMost(1.05)),
    ("pc_versions_ratio_syscall", AtMost(1.05)),
    // From the settings, and from the delay that a group injects.
    ("gray_far_voter_s", AtMost(1.5)),
    ("evict_s", AtMost(1.2 * VOTE_S)),
    ("written_1gb_peak_mb", AtMost(NODE_MB + PER_GB_MB)),
    ("written_10gb_peak_mb", AtMost(NODE_MB + 10.0 * PER_GB_MB)),
    // Counts that the timers and limits of the settings decide, not the host's speed.
    ("idle_statements_per_s", AtMost(35.0)),
    ("sqlite_idle_statements_per_s", AtMost(35.0)),
    ("idle_linux_statements_per_s", AtMost(35.0)),
    ("flood_log_inputs_per_s", AtMost(50.0)),
    ("answers_lost_of_10000", AtMost(0.0)),
    ("busy_host_takeovers", AtMost(0.0)),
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
