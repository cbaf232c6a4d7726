//! Which versions of etcd work together, according to etcd's notes on upgrades.

use std::fmt;

/// Older ones have no learners.
const OLDEST: Version = Version(3, 4, 0);
/// All members need these before one of them takes the next minor version. Up to 3.5.19, etcd stores promoted learners as learners, and
/// 3.6 does not start from that.
const BEFORE_NEXT: [Version; 2] = [Version(3, 5, 26), Version(3, 6, 11)];

/// Major, minor and patch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u16, pub u16, pub u16);

impl Version {
    /// Reads `3.5.16` or `3.7.0-rc.1`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.trim().split(['.', '-', '+']).map(|part| part.parse().ok());
        Some(Version(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// The first release of its minor version.
    #[must_use]
    pub fn minor(self) -> Version {
        Version(self.0, self.1, 0)
    }

    /// Checks that an etcd of this version can join a cluster whose members have the `others`.
    ///
    /// # Errors
    /// What to install where.
    pub fn fits(self, others: impl IntoIterator<Item = Version>) -> Result<(), Misfit> {
        let lowest = others.into_iter().min().unwrap_or(self);
        let (own, needed) = (self, lowest.minor().max(OLDEST));
        if own < needed {
            return Err(Misfit::TooOld { own, needed });
        }
        let before = Version(own.0, own.1.saturating_sub(1), 0);
        let needed = BEFORE_NEXT.into_iter().find(|it| it.minor() == before);
        match needed.unwrap_or(before) {
            needed if lowest < needed => Err(Misfit::TooNew { own, lowest, needed }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{}.{}.{}", self.0, self.1, self.2)
    }
}

/// Why an etcd cannot join.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Misfit {
    /// A cluster never goes back to an earlier minor version.
    #[error("this host has etcd {own}, and the store needs {}.{}: install that version here", needed.0, needed.1)]
    TooOld {
        /// This host's.
        own: Version,
        /// The cluster's.
        needed: Version,
    },
    /// A cluster advances by one minor version at a time.
    #[error(
        "this host has etcd {own}, and another member has {lowest}: install {}.{} here, or first bring the others to {needed} or later",
        lowest.0, lowest.1
    )]
    TooNew {
        /// This host's.
        own: Version,
        /// Of the others.
        lowest: Version,
        /// What they would need.
        needed: Version,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_joins_its_own_minor_version_and_the_one_before() {
        for (own, others, advice) in [
            ("3.4.23", &["3.4.30", "3.5.16"][..], ""),
            ("3.5.16", &["3.4.23"], ""),
            ("3.6.0", &["3.5.26", "3.6.4"], ""),
            ("3.7.0-rc.0", &["3.6.11"], ""),
            ("3.6.0", &[], ""),
            ("3.3.25", &[], "needs 3.4: install"),
            ("3.4.23", &["3.5.16"], "needs 3.5: install"),
            (
                "3.6.4",
                &["3.5.16"],
                "install 3.5 here, or first bring the others to 3.5.26",
            ),
            ("3.6.4", &["3.4.23", "3.5.26"], "install 3.4 here"),
            ("3.7.0", &["3.6.10"], "to 3.6.11"),
        ] {
            let parse = |text: &&str| Version::parse(text).unwrap();
            let said = parse(&own).fits(others.iter().map(parse)).err();
            let said = said.map_or(String::new(), |misfit| misfit.to_string());
            assert!(
                said.contains(advice) && said.is_empty() == advice.is_empty(),
                "{own}: {said}"
            );
        }
    }
}
