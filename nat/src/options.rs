//! The settings that the second revision has added.

use std::net::Ipv6Addr;

use serde::{Deserialize, Serialize};

use crate::contract::MTU_BYTES;
use crate::{Revision, Rule};

/// Further settings. They are apart from [`Config`](crate::Config), whose encoding is part of the first revision's digests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// The first one has no other options than [`Options::FIRST`].
    pub revision: Revision,
    /// The longest packet between the guest and the world, in bytes.
    pub mtu_bytes: u16,
    /// More traffic that the world may start.
    pub rules: Vec<Rule>,
    /// The world knows the guest under this IPv6 address, which is translated. [`Config::prefix`](crate::Config::prefix)
    /// is private then.
    pub external_ipv6: Option<Ipv6Addr>,
}

impl Options {
    /// Those of the first revision.
    pub const FIRST: Options = Options {
        revision: Revision::First,
        mtu_bytes: MTU_BYTES as u16,
        rules: Vec::new(),
        external_ipv6: None,
    };
}

impl Default for Options {
    fn default() -> Options {
        Options {
            revision: Revision::Second,
            ..Options::FIRST
        }
    }
}
