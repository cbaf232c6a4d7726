//! How long CockroachDB keeps old versions of our rows. This is no version of the tables: every `quorate db migrate` sets it.
//!
//! Rows that are written or removed all the time leave versions behind, which each reader has to pass, and which take room. The
//! usual four hours of them would slow the log down, and keep many times the guest's size in removed blocks.

/// The statements about one table.
pub(crate) struct Zone {
    pub(crate) table: &'static str,
    pub(crate) configure: &'static str,
    pub(crate) show: &'static str,
}

macro_rules! zone {
    ($table:literal) => {
        Zone {
            table: $table,
            configure: concat!("ALTER TABLE ", $table, " CONFIGURE ZONE USING gc.ttlseconds = 600"),
            show: concat!(
                "SELECT raw_config_sql FROM [SHOW ZONE CONFIGURATION FROM TABLE ",
                $table,
                "]"
            ),
        }
    };
}

/// The tables whose rows change all the time.
pub(crate) const ZONES: [Zone; 7] = [
    zone!("log"),
    zone!("lease"),
    zone!("heartbeat"),
    zone!("checkpoint"),
    zone!("content"),
    zone!("content_use"),
    zone!("block"),
];
