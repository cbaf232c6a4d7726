//! The parts of `make bench` that measure nothing: the estimator, the file of results, the verdict and the page.

#![allow(clippy::unwrap_used)] // also in the helpers of tests
#![allow(unreachable_pub)] // a test program has no interface

#[path = "bench/bounds.rs"]
mod bounds;
#[path = "bench/measured.rs"]
mod measured;
#[path = "bench/page.rs"]
mod page;
#[path = "bench/results.rs"]
mod results;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use measured::Figures;
use results::Results;

const CATALOGUE: &str = "@hardware\n@group native\n@on none; arm64\n= native_pc_ratio_geomean; times; slowdown\n\n@method {rounds_native} rounds.\n\n\
                         @group echo\n@on SQLite; PC\n= echo_p50_ms; ms; echo\n@on built-in; PC\n= append_p50_ms; ms; append\n";

fn figures(pairs: &[(&str, f64)]) -> Vec<(String, f64)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), *value)).collect()
}

fn published_figures() -> Vec<(String, f64)> {
    let all: serde_json::Map<_, _> = serde_json::from_str(include_str!("bench/published.json")).unwrap();
    Vec::from_iter(all.into_iter().filter_map(|(key, value)| Some((key, value.as_f64()?))))
}

fn with_native() -> Results {
    let mut results = Results::default();
    let native = [
        ("native_pc_ratio_geomean", 1236.0),
        ("rounds_native", 5.0),
        ("noise_native_percent", 2.2),
    ];
    results.replace_group("native", "host A", &figures(&native));
    results
}

#[test]
fn a_ratio_is_the_median_of_the_ratios_of_its_rounds() {
    let (mut figures, next) = (Figures::default(), AtomicUsize::new(0));
    figures.medians("pair", 3, |round| {
        let (ours, peer) = [(1.0, 1.0), (6.0, 2.0), (8.0, 4.0)][next.fetch_add(1, Ordering::Relaxed)];
        round.add("ours", ours);
        round.add("ratio", ours / peer);
    });
    assert_eq!(
        ["rounds_pair", "ours", "ratio"].map(|key| figures.get(key).unwrap()),
        [3.0, 6.0, 2.0]
    );
}

#[test]
fn a_figure_of_the_summary_has_the_extremes_of_its_rounds() {
    let (mut figures, next) = (Figures::default(), AtomicUsize::new(0));
    figures.medians("default", 3, |round| {
        let value = [5.0, 2.0, 9.0][next.fetch_add(1, Ordering::Relaxed)];
        round.add("default_in_mb_s", value);
        round.add("other", value);
    });
    let keys = ["default_in_mb_s_lowest", "default_in_mb_s_highest", "other_lowest"];
    assert_eq!(keys.map(|key| figures.get(key)), [Some(2.0), Some(9.0), None]);
}

#[test]
fn gaps_have_a_median_and_a_longest() {
    let mut figures = Figures::default();
    figures.add_gaps("gap", &[9, 1, 2, 4].map(Duration::from_secs));
    assert_eq!(
        ["gap_p50_ms", "gap_ms"].map(|key| figures.get(key).unwrap()),
        [3000.0, 9000.0]
    );
}

#[test]
fn a_run_replaces_its_own_group_and_keeps_the_others() {
    let mut results = Results::parse(r#"{"other": 7}"#).unwrap();
    results.replace_group("echo", "host A", &figures(&[("stale", 1.0), ("again", 2.0)]));
    results.replace_group("gaps", "host A", &figures(&[("gap", 3.0)]));
    let mut results = Results::parse(&results.to_json()).unwrap();
    results.replace_group("echo", "host B", &figures(&[("again", 4.0)]));
    let values = ["other", "stale", "again", "gap"].map(|key| results.figure(key));
    assert_eq!(values, [Some(7.0), None, Some(4.0), Some(3.0)]);
    assert_eq!(
        ["echo", "gaps"].map(|group| results.hardware(group).unwrap()),
        ["host B", "host A"]
    );
}

#[test]
fn only_a_figure_beyond_its_guard_breaks_it() {
    let missed = |key, value| bounds::broken_guards(&figures(&[(key, value)])).len();
    assert_eq!(
        [50.0, 51.0, f64::NAN].map(|value| missed("flood_log_inputs_per_s", value)),
        [0, 1, 1]
    );
    assert_eq!(
        [0.0, 1e9].map(|value| missed("default_in_mb_s_over_release", value)),
        [1, 0]
    );
    assert_eq!(missed("default_ldap_p50_ms", 1e9), 0, "a time has no guard");
}

#[test]
fn a_figure_that_gets_worse_by_half_breaks_its_guard_and_so_does_a_time_that_doubles() {
    // A difference of two counts, and usually zero.
    let expected = ["flood_log_inputs_per_s"];
    let is_loose = |key: &str, value: f64| {
        let figure = key.trim_end_matches("_over_release");
        let is_time = figure.ends_with("_ms") || figure.ends_with("_s") && !figure.ends_with("_per_s");
        let factor = if is_time { 2.0 } else { 1.5 };
        let breaks = |value| !bounds::broken_guards(&figures(&[(key, value)])).is_empty();
        bounds::has_guard(key) && !breaks(value * factor + 1e-9) && !breaks(value / factor - 1e-9)
    };
    // A ratio to the latest release need not be published. It is 1 for a build that is as fast as the release.
    let ratios = published_figures().into_iter().flat_map(|(key, _)| {
        [
            format!("{key}_over_release"),
            key.replace("native_pc_ratio_", "latest_ratio_"),
        ]
    });
    let ratios = ratios.filter(|key| key.ends_with("_over_release") || key.starts_with("latest_"));
    let all = published_figures().into_iter().chain(ratios.map(|key| (key, 1.0)));
    let loose = all.filter(|(key, value)| is_loose(key, *value));
    assert_eq!(loose.map(|(key, _)| key).collect::<Vec<_>>(), expected);
}

#[test]
fn a_missed_goal_is_said_and_fails_nothing() {
    let between = figures(&[("native_pc_ratio_geomean", 3.5)]);
    assert_eq!(
        bounds::missed_goals(&between),
        ["native_pc_ratio_geomean is 3.500, and misses its goal of at most 3"]
    );
    assert!(bounds::broken_guards(&between).is_empty());
    assert_eq!(
        bounds::verdicts("native_pc_ratio_geomean", 3.5),
        ["at most 3: missed", "at most 4.5"]
    );
}

#[test]
fn publishing_takes_only_the_groups_that_were_measured_and_are_named() {
    let (mut published, mut measured) = (with_native(), Results::default());
    published.replace_group("echo", "host A", &figures(&[("stale", 1.0)]));
    measured.replace_group("echo", "host B", &figures(&[("echo_p50_ms", 2.0)]));
    measured.replace_group("baseline", "host B", &figures(&[("unpublished", 3.0)]));
    published.take_groups(&measured, page::groups(CATALOGUE));
    let values = ["rounds_native", "stale", "echo_p50_ms", "unpublished"].map(|key| published.figure(key));
    assert_eq!(values, [Some(5.0), None, Some(2.0), None]);
    assert_eq!(published.hardware("echo"), Some("host B"));
}

#[test]
fn the_page_and_the_readme_have_the_published_figures() {
    let published = Results::parse(include_str!("bench/published.json")).unwrap();
    let readme = include_str!("../README.md");
    let advice = "is out of date: run `QUORATE_BENCH=page make bench`";
    for (name, source) in page::PAGES {
        let page = std::fs::read_to_string(harness::source(name)).unwrap();
        assert!(page::render(source, &published).unwrap() == page, "{name} {advice}");
    }
    let hosts = BTreeSet::from_iter(page::groups(page::SUMMARY).map(|group| published.hardware(group)));
    assert_eq!(hosts.len(), 1, "the users' figures must come from one host: {hosts:?}");
    assert!(
        page::with_headline(readme, &published).unwrap() == readme,
        "README.md {advice}"
    );
    assert_eq!(bounds::broken_guards(&published_figures()), [""; 0]);
    for part in include_str!("bench/headline.txt").split('{').skip(1) {
        let (key, _) = part.split_once('}').unwrap();
        assert!(page::is_in_summary(key), "figures.md lacks {key}");
    }
}

#[test]
fn the_page_has_a_row_for_each_figure_with_method_and_hardware() {
    let mut results = with_native();
    let echo = figures(&[("echo_p50_ms", 0.5678), ("append_p50_ms", 0.3)]);
    results.replace_group("echo", "host A", &echo);
    let head = "| figure | store | board | value | goal | guard |\n|---|---|---|--:|---|---|\n";
    let [goal, guard] = bounds::verdicts("native_pc_ratio_geomean", 1236.0);
    assert!(goal.ends_with(": missed") && guard.ends_with(": broken"));
    let expected = format!(
        "- All figures were measured with host A.\n{head}| slowdown | none | arm64 | 1240 times | {goal} | {guard} |\n\nMethod (group `native`, noise 2 %): 5 rounds.\n\n\
         {head}| echo | SQLite | PC | 0.568 ms |  |  |\n| append | built-in | PC | 0.3 ms |  |  |\n"
    );
    assert_eq!(page::render(CATALOGUE, &results).unwrap(), expected);
    results.replace_group("echo", "host B", &echo);
    let page = page::render(CATALOGUE, &results).unwrap();
    assert!(page.starts_with("- `native`: measured with host A.\n- `echo`: measured with host B.\n"));
}

#[test]
fn a_missing_figure_stops_the_page_and_names_its_group() {
    let refusal = page::render(CATALOGUE, &with_native()).unwrap_err();
    assert!(refusal.contains("echo: echo_p50_ms, append_p50_ms\n"), "{refusal}");
    assert!(refusal.ends_with("QUORATE_BENCH=echo make bench"), "{refusal}");
}

#[test]
fn the_catalogue_is_well_formed_and_names_groups_that_exist() {
    let refusal = page::render(page::CATALOGUE, &Results::default()).unwrap_err();
    let (_, command) = refusal.split_once("QUORATE_BENCH=").unwrap();
    for group in command.trim_end_matches(" make bench").split(',') {
        let is_known = include_str!("bench/figures.rs").contains(&format!("(\"{group}\", "));
        assert!(is_known, "there is no group {group:?}");
        assert!(
            refusal.contains(&format!("noise_{group}_percent")),
            "{group} has no method"
        );
    }
}

#[test]
fn the_readme_introduces_the_published_cost() {
    let key = "default_serving_pgbench_one_node_over_host";
    let (_, share) = published_figures().into_iter().find(|it| it.0 == key).unwrap();
    assert!(include_str!("../README.md").contains("about a ninth of the throughput"));
    assert_eq!(share.recip().round(), 9.0, "reword the README's second paragraph");
}
