//! Which NIC a frame in `frame` crossed, for guests with several.

use super::Step;

/// From version 4 to version 5.
pub(super) const STEP: Step = Step {
    postgres: &[
        "ALTER TABLE frame ADD COLUMN IF NOT EXISTS nic INT8 NOT NULL DEFAULT 0",
        "CREATE OR REPLACE VIEW nic_rx AS
            SELECT m.name AS machine, s.pos, s.ordinal, to_timestamp((s.at_ns / 1e9)::FLOAT8) AS agreed_time, s.bytes, s.nic
            FROM frame s JOIN machine m ON m.machine = s.machine WHERE s.direction = 'rx'",
        "CREATE OR REPLACE VIEW nic_tx AS
            SELECT m.name AS machine, s.pos, s.ordinal, to_timestamp((s.at_ns / 1e9)::FLOAT8) AS agreed_time, s.bytes, s.nic
            FROM frame s JOIN machine m ON m.machine = s.machine WHERE s.direction = 'tx'",
    ],
    sqlite: &[
        "ALTER TABLE frame ADD COLUMN nic INTEGER NOT NULL DEFAULT 0",
        "DROP VIEW nic_rx",
        "DROP VIEW nic_tx",
        "CREATE VIEW nic_rx AS
            SELECT m.name AS machine, s.pos, s.ordinal,
            strftime('%Y-%m-%d %H:%M:%f', s.at_ns / 1e9, 'unixepoch') AS agreed_time, s.bytes, s.nic
            FROM frame s JOIN machine m ON m.machine = s.machine WHERE s.direction = 'rx'",
        "CREATE VIEW nic_tx AS
            SELECT m.name AS machine, s.pos, s.ordinal,
            strftime('%Y-%m-%d %H:%M:%f', s.at_ns / 1e9, 'unixepoch') AS agreed_time, s.bytes, s.nic
            FROM frame s JOIN machine m ON m.machine = s.machine WHERE s.direction = 'tx'",
    ],
};
