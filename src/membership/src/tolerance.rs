//! The one answer to "which hosts may fail now?". Only the survey asks.

use serde::Serialize;

use crate::report::Blocked;

/// Where the log is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// With the hosts' members.
    BuiltIn,
    /// In a database with hosts of its own.
    Database,
    /// In one SQLite file.
    File,
}

/// Something that the guest needs of a host. `None`: the host does not have it. An error says why it does not work now.
pub type Part = Option<Result<(), String>>;

/// What is known of one host.
#[derive(Debug, Clone, Default)]
pub struct Standing {
    /// Of its node, or of the witness.
    pub name: String,
    /// Its vote in etcd. One that works proves a quorum, but not who else belongs to that.
    pub vote: Part,
    /// Its archive.
    pub archive: Part,
    /// Its node.
    pub node: Part,
    /// Why nobody should rely on it, although it may work now.
    pub risk: Option<String>,
    /// The paths from it that are not proved.
    pub blocked: Vec<Blocked>,
    /// Nothing is heard from it, so it may be off, or go on without the others.
    pub is_silent: bool,
    /// Its node will serve when it has replayed the log.
    pub replays: bool,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Tolerance {
    /// Any so many hosts may fail at once. It is negative while the guest is paused.
    pub spare_hosts: i64,
    /// Each of these hosts may fail, if it is the only one.
    pub may_fail: Vec<String>,
    /// What is wrong with the hosts.
    pub reasons: Vec<String>,
    /// The same for people.
    pub summary: String,
}

/// One kind of [`Part`], and how many of them have to work.
struct Need {
    part: fn(&Standing) -> &Part,
    of: fn(usize) -> usize,
    /// What follows if not even one works.
    outage: &'static str,
}

const VOTES: Need = Need {
    part: |host| &host.vote,
    of: |all| all / 2 + 1,
    outage: "the store has no quorum, so the guest is paused",
};
const ARCHIVES: Need = Need {
    part: |host| &host.archive,
    of: |_| 1,
    outage: "no archive has the machine's newest state",
};
/// One node keeps the guest running, but checkpoints need half of them.
const NODES: Need = Need {
    part: |host| &host.node,
    of: |all| all.div_ceil(2),
    outage: "no node is ready, so the guest is paused",
};

impl Need {
    /// How many more work than are needed, of those that `count`. `None`: no host has this part.
    fn spare(&self, hosts: &[Standing], counts: impl Fn(&Standing) -> bool) -> Option<i64> {
        let all = hosts.iter().filter(|host| (self.part)(host).is_some()).count();
        let works = |host: &&Standing| matches!((self.part)(host), Some(Ok(()))) && counts(host);
        (all > 0).then(|| hosts.iter().filter(works).count() as i64 - (self.of)(all) as i64)
    }

    fn is_out(&self, hosts: &[Standing]) -> bool {
        let mut parts = hosts.iter().flat_map(self.part).peekable();
        parts.peek().is_some() && parts.all(Result::is_err)
    }
}

fn spare(hosts: &[Standing], counts: impl Fn(&Standing) -> bool) -> i64 {
    let each = [VOTES, ARCHIVES, NODES].map(|need| need.spare(hosts, &counts));
    each.into_iter().flatten().min().unwrap_or(-1)
}

/// The paths between voters and ready nodes. Any of them may be needed, because it is not known who would lead next.
fn needed_paths(hosts: &[Standing]) -> impl Iterator<Item = &Blocked> {
    let takes_part = |name: &String| {
        let mut named = hosts.iter().filter(|host| host.name == *name);
        named.any(|host| host.vote.is_some() || host.node == Some(Ok(())))
    };
    let all = hosts.iter().flat_map(|host| &host.blocked);
    all.filter(move |path| takes_part(&path.from) && takes_part(&path.to))
}

/// Whether the hosts that are not heard could have what the guest needs.
fn may_go_on_unheard(hosts: &[Standing]) -> bool {
    let voters = || hosts.iter().filter(|host| host.vote.is_some());
    match voters().count() {
        0 => hosts.iter().any(|host| host.is_silent),
        all => 2 * voters().filter(|host| host.is_silent).count() > all,
    }
}

impl Standing {
    /// The first thing that is wrong with it.
    fn fault(&self) -> Option<&String> {
        let faults = [&self.vote, &self.node, &self.archive].map(|part| part.as_ref()?.as_ref().err());
        faults.into_iter().flatten().next().or(self.risk.as_ref())
    }

    /// Its fault as an item of a list.
    fn reason(&self) -> Option<String> {
        Some(format!("{}: {}", self.name, self.fault()?))
    }

    /// Its fault as a sentence. Members word their own faults, and call their host "it".
    fn sentence(&self) -> Option<String> {
        let (name, why) = (&self.name, self.fault()?);
        Some(match why.split_once(' ') {
            Some(("it", rest)) => format!("Host {name} {rest}"),
            Some(("its" | "this", rest)) if rest.starts_with("member ") => format!("On {name}, the store {rest}"),
            Some(("its", rest)) if rest.starts_with("etcd ") => format!("On {name}, {rest}"),
            Some(("its", rest)) => format!("On {name}, the {rest}"),
            _ => format!("On {name}, {why}"),
        })
    }
}

fn capitalized(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Judges the `hosts` of a machine with this kind of `store`.
pub(crate) fn tolerance(store: StoreKind, hosts: &[Standing]) -> Tolerance {
    let outage = [VOTES, ARCHIVES, NODES].into_iter().find(|need| need.is_out(hosts));
    let survives = |lost: &&Standing| {
        // Not all paths of a member without a vote are known, and it may get its vote back when the `lost` host fails.
        let lacks_vote = |name: &str| {
            hosts
                .iter()
                .any(|host| host.name == name && matches!(host.vote, Some(Err(_))))
        };
        let goes_with_it = |path: &Blocked| {
            let ends = [(&path.from, &path.to), (&path.to, &path.from)];
            ends.iter().any(|(one, other)| **one == lost.name && !lacks_vote(other))
        };
        store != StoreKind::File
            && spare(hosts, |it| it.risk.is_none() && it.name != lost.name) >= 0
            && needed_paths(hosts).all(goes_with_it)
    };
    let (spare_hosts, verdict) = match outage {
        Some(need) if may_go_on_unheard(hosts) => (
            -1,
            format!(
                "{}, unless the hosts that do not answer still reach each other",
                need.outage
            ),
        ),
        Some(need) => (-1, need.outage.to_owned()),
        None if store == StoreKind::File => (
            0,
            "the log is in one SQLite file. If the file's host is lost, the machine is lost".to_owned(),
        ),
        None if needed_paths(hosts).next().is_some() => (0, in_words(hosts, 0)),
        None => {
            let spare_hosts = spare(hosts, |it| it.risk.is_none()).max(0);
            (spare_hosts, in_words(hosts, spare_hosts))
        }
    };
    let paths = hosts.iter().flat_map(|host| &host.blocked).map(Blocked::to_string);
    let reasons = Vec::from_iter(hosts.iter().filter_map(Standing::reason).chain(paths.clone()));
    let mut sentences = vec![verdict];
    sentences.extend(hosts.iter().filter_map(Standing::sentence));
    sentences.extend(paths.map(capitalized));
    let mut summary = sentences.join(". ");
    if store == StoreKind::Database && spare_hosts >= 0 {
        summary += ". Run `quorate db check` to check the database's own hosts";
    }
    Tolerance {
        spare_hosts,
        may_fail: hosts.iter().filter(survives).map(|it| it.name.clone()).collect(),
        summary,
        reasons,
    }
}

/// The verdict on `hosts` that run the guest.
fn in_words(hosts: &[Standing], spare_hosts: i64) -> String {
    let voters = Vec::from_iter(hosts.iter().filter(|it| it.vote.is_some()).map(|it| &*it.name));
    match (spare_hosts, &voters[..]) {
        (_, [only]) => format!("the machine is only on host {only}. If that host is lost, the machine is lost"),
        (_, [one, other]) => format!("every entry is on {one} and {other}, but the guest pauses if either host fails"),
        (0, _) if matches!(VOTES.spare(hosts, |_| true), Some(..=0)) => {
            "the guest pauses if one more host fails".to_owned()
        }
        (0, _) => "no further host may fail".to_owned(),
        (1, _) => "any one host may fail".to_owned(),
        (spare, _) => format!("any {spare} hosts may fail"),
    }
}

/// Whether the built-in store of these `hosts` has a quorum and an archive.
#[must_use]
pub(crate) fn has_store(hosts: &[Standing]) -> bool {
    !VOTES.is_out(hosts) && !ARCHIVES.is_out(hosts)
}

/// Checks that the store goes on when the host called `name` is no member any more.
///
/// # Errors
/// What is wrong with the hosts that it would need.
pub(crate) fn may_leave(hosts: &[Standing], name: &str) -> Result<(), Vec<String>> {
    let (leaving, others): (Vec<Standing>, Vec<Standing>) = hosts.iter().cloned().partition(|it| it.name == name);
    let lacks = |need: &Need| {
        let takes_one = leaving.iter().any(|it| (need.part)(it).is_some());
        takes_one && need.spare(&others, |_| true).is_none_or(|spare| spare < 0)
    };
    let Some(need) = [VOTES, ARCHIVES].into_iter().find(lacks) else {
        let is_voter = leaving.iter().any(|host| host.vote.is_some());
        let paths = Vec::from_iter(needed_paths(&others).filter(|_| is_voter).map(Blocked::to_string));
        return if paths.is_empty() { Ok(()) } else { Err(paths) };
    };
    let missing = others.iter().filter(|it| (need.part)(it) != &Some(Ok(())));
    Err(missing.filter_map(Standing::reason).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each host: its vote, archive and node (`+` works, `-` does not, `.` is absent), and `!` for a risk.
    fn hosts(words: &str) -> Vec<Standing> {
        let host = |(name, word): (char, &str)| {
            let part = |at: usize, what: &str| match word.as_bytes()[at] {
                b'+' => Some(Ok(())),
                b'-' => Some(Err(what.to_owned())),
                _ => None,
            };
            Standing {
                name: name.to_string(),
                vote: part(0, "vote"),
                archive: part(1, "archive"),
                node: part(2, "node"),
                risk: word.ends_with('!').then(|| "risk".to_owned()),
                ..Standing::default()
            }
        };
        ('a'..).zip(words.split(' ')).map(host).collect()
    }

    #[test]
    fn a_host_may_fail_only_if_the_others_have_all_that_the_guest_needs() {
        for (words, spare, may_fail, summary) in [
            ("+++ +++ +++", 1, "abc", "any one host may fail"),
            ("+++ +++ +..", 1, "abc", "any one host may fail"),
            ("+++ +++ +++ +++ +++", 2, "abcde", "any 2 hosts may fail"),
            (
                "+++ +++ ---",
                0,
                "c",
                "the guest pauses if one more host fails. On c, vote",
            ),
            ("+++ +++ ++-", 0, "c", "no further host may fail. On c, node"),
            ("+++ +++ +++!", 0, "c", "no further host may fail. On c, risk"),
            ("+++ +-+ +..", 0, "bc", "no further host may fail. On b, archive"),
            (
                "+++ --- ---",
                0,
                "",
                "the guest pauses if one more host fails. On b, vote. On c, vote",
            ),
            (
                "-++ --- ---",
                -1,
                "",
                "the store has no quorum, so the guest is paused. On a, vote. On b, vote. On c, vote",
            ),
            (
                "++- ++- +..",
                -1,
                "",
                "no node is ready, so the guest is paused. On a, node. On b, node",
            ),
        ] {
            let found = tolerance(StoreKind::BuiltIn, &hosts(words));
            let found = (found.spare_hosts, found.may_fail.concat(), found.summary);
            assert_eq!(found, (spare, may_fail.to_owned(), summary.to_owned()), "{words}");
        }
    }

    #[test]
    fn a_fault_becomes_a_sentence_that_names_its_host() {
        for (fault, sentence) in [
            ("it has run out of memory", "Host a has run out of memory"),
            ("its member is joining", "On a, the store member is joining"),
            ("this member cannot join", "On a, the store member cannot join"),
            ("its etcd has failed", "On a, etcd has failed"),
            ("its disk hangs", "On a, the disk hangs"),
            ("etcd is full", "On a, etcd is full"),
        ] {
            let mut host = hosts("+++").remove(0);
            host.risk = Some(fault.to_owned());
            assert_eq!(host.sentence().as_deref(), Some(sentence));
        }
    }

    #[test]
    fn a_host_leaves_only_if_the_others_keep_the_quorum_and_an_archive() {
        let refusal = |words, name| may_leave(&hosts(words), name).err().map(|why| why.concat());
        assert_eq!(refusal("+++ +++ -++", "b").as_deref(), Some("c: vote"));
        assert_eq!(refusal("+++ +++ -..", "b").as_deref(), Some("c: vote"));
        assert_eq!(refusal("+++ +-+ +..", "a").as_deref(), Some("b: archive"));
        assert_eq!(refusal("+++ ..-", "a").as_deref(), Some("b: node"));
        for (words, name) in [("+++ +++ -++", "c"), ("+++ +++", "b"), ("+++ ..-", "b")] {
            assert_eq!(refusal(words, name), None, "{words}");
        }
    }
}
