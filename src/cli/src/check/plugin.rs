//! `quorate check --plugin`: one line and an exit code, as the Monitoring Plugins' guidelines define them.

use quorate_history::Text;
use quorate_membership::tolerance::Tolerance;
use quorate_store::{Finding, Verdict};

/// By their exit codes.
const STATES: [&str; 4] = ["OK", "WARNING", "CRITICAL", "UNKNOWN"];
const NAMED_MAX: usize = 3;

/// The exit code and the line.
pub(super) fn judge(machine: &str, mut findings: Vec<Finding>, tolerance: Option<&Tolerance>) -> (u8, String) {
    findings.retain(|it| it.verdict != Verdict::Good);
    if let Some(Tolerance {
        spare_hosts, summary, ..
    }) = tolerance
    {
        let verdict = match spare_hosts {
            ..0 => Verdict::Wrong,
            0 => Verdict::Look,
            1.. => Verdict::Good,
        };
        // The line with the verdict is not good while a path is unknown.
        let own = findings.extract_if(.., |it| it.found == *summary).next();
        let verdict = own
            .filter(|_| verdict == Verdict::Good)
            .map_or(verdict, |it| it.verdict);
        findings.insert(0, Finding::new(machine, summary.clone(), verdict, ""));
    }
    let rank_and_code = |it: &Finding| match it.verdict {
        Verdict::Wrong => (0, 2),
        Verdict::Look => (1, 1),
        Verdict::Unknown => (2, 3),
        Verdict::Good => (3, 0),
    };
    findings.sort_by_key(rank_and_code);
    let code = findings.first().map_or(3, |it| rank_and_code(it).1);
    let named = findings
        .iter()
        .take(NAMED_MAX)
        .map(|it| Text::from(format!("{}: {}", it.about, it.found)).to_string());
    let more = (findings.len() > NAMED_MAX).then(|| "`quorate check` has more".to_owned());
    let text = Vec::from_iter(named.chain(more)).join("; ").replace('|', "/");
    let data = String::from_iter(tolerance.map(|it| format!(" | spare_hosts={};1:;0:", it.spare_hosts)));
    (code, format!("QUORATE {} - {text}{data}\n", STATES[usize::from(code)]))
}
