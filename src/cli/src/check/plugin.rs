//! `quorate check --plugin`: one line and an exit code, as the Monitoring Plugins' guidelines define them.

use quorate_history::Text;
use quorate_manage::check::NOTIFICATIONS;
use quorate_membership::tolerance::Tolerance;
use quorate_store::{Finding, Verdict};

/// By their exit codes.
const STATES: [&str; 4] = ["OK", "WARNING", "CRITICAL", "UNKNOWN"];
pub(super) const UNKNOWN: u8 = 3;
const NAMED_MAX: usize = 3;

/// One machine.
pub(super) struct Judged {
    machine: String,
    /// The verdict, and those that are not good.
    findings: Vec<Finding>,
    spare_hosts: Option<i64>,
}

impl Judged {
    pub(super) fn of(machine: &str, mut findings: Vec<Finding>, tolerance: Option<&Tolerance>) -> Judged {
        // The monitoring system that asks is told of failures.
        findings.retain(|it| it.verdict != Verdict::Good && it.about != NOTIFICATIONS);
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
        Judged {
            machine: machine.to_owned(),
            findings,
            spare_hosts: tolerance.map(|it| it.spare_hosts),
        }
    }
}

/// The exit code and the line. Both are those of the worst finding.
pub(super) fn line(mut machines: Vec<Judged>) -> (u8, String) {
    machines.sort_by(|one, other| one.machine.cmp(&other.machine));
    let (are_several, spare_hosts) = (
        machines.len() > 1,
        machines.iter().filter_map(|it| it.spare_hosts).min(),
    );
    let mut findings = Vec::new();
    for Judged {
        machine, findings: own, ..
    } in machines
    {
        findings.extend(own.into_iter().map(|mut it| {
            if are_several && !machine.is_empty() && it.about != machine {
                it.about = format!("{machine}, {}", it.about);
            }
            it
        }));
    }
    let rank_and_code = |it: &Finding| match it.verdict {
        Verdict::Wrong => (0, 2),
        Verdict::Look => (1, 1),
        Verdict::Unknown => (2, UNKNOWN),
        Verdict::Good => (3, 0),
    };
    findings.sort_by_key(rank_and_code);
    let code = findings.first().map_or(UNKNOWN, |it| rank_and_code(it).1);
    let named = findings
        .iter()
        .take(NAMED_MAX)
        .map(|it| Text::from(format!("{}: {}", it.about, it.found)).to_string());
    let more = (findings.len() > NAMED_MAX).then(|| "`quorate check` shows more findings".to_owned());
    let text = Vec::from_iter(named.chain(more)).join("; ").replace('|', "/");
    let data = String::from_iter(spare_hosts.map(|count| format!(" | spare_hosts={count};1:;0:")));
    (code, format!("QUORATE {} - {text}{data}\n", STATES[usize::from(code)]))
}
