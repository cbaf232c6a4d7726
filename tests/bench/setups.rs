//! The clusters that are measured: default settings, and no fault injector between the nodes and the database.

use harness::lab::{GuestKind, Setup, StoreKind};

/// Three nodes with the example firmware.
pub fn firmware_on(store: StoreKind) -> Setup {
    Setup {
        direct: true,
        ..Setup::on(store)
    }
}

/// The same on PostgreSQL.
pub fn firmware() -> Setup {
    firmware_on(StoreKind::Postgres)
}

/// Three nodes with Debian, on PostgreSQL.
pub fn debian() -> Setup {
    Setup {
        guest: GuestKind::Debian,
        ..firmware()
    }
}

/// The firmware in cities that are so many milliseconds apart.
pub fn cities(ms: u64) -> Setup {
    Setup {
        direct: true,
        ..Setup::apart(ms)
    }
}
