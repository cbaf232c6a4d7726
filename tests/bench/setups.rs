//! The clusters that are measured: default settings, and no fault injector between the nodes and the database.

use harness::lab::{GuestKind, Setup, StoreKind};

/// Three nodes with the example firmware, on PostgreSQL.
pub fn firmware() -> Setup {
    Setup {
        direct: true,
        ..Setup::on(StoreKind::Postgres)
    }
}

/// Three nodes with Debian, on PostgreSQL.
pub fn debian() -> Setup {
    Setup {
        guest: GuestKind::Debian,
        ..firmware()
    }
}
