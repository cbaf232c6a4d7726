//! The guest's screens in `cluster.toml`, and how a node serves them in `node.toml`.
//!
//! `docs/reference/settings.md` describes the keys.

use std::net::SocketAddr;
use std::path::PathBuf;

use machine::{ScreenDevice, Screens};
use serde::{Deserialize, Serialize};
use toml::Spanned;

use super::ConfigError;
use super::error::Source;
use super::values::Bounded;

/// Width and height that every guest and every viewer can show.
const USUAL_SIZE: (u64, u64) = (1024, 768);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ScreenTable {
    device: Option<ScreenDevice>,
    width: Option<Bounded<{ *Screens::WIDTHS.start() as u64 }, { *Screens::WIDTHS.end() as u64 }>>,
    height: Option<Bounded<{ *Screens::HEIGHTS.start() as u64 }, { *Screens::HEIGHTS.end() as u64 }>>,
    seats: Option<Bounded<1, { *Screens::SEATS.end() as u64 }>>,
}

impl ScreenTable {
    pub(super) fn names_vga(&self) -> bool {
        self.device == Some(ScreenDevice::Vga)
    }

    /// Fills in the defaults. Firmware does not draw on a plain frame buffer.
    pub(super) fn resolve(&self, boots_kernel: bool, board_has_vga: bool) -> Screens {
        let seats = self.seats.map_or(1, Bounded::get) as u8;
        let usual = if boots_kernel {
            ScreenDevice::Framebuffer
        } else if board_has_vga && seats == 1 {
            ScreenDevice::Vga
        } else {
            ScreenDevice::VirtioGpu
        };
        Screens {
            device: self.device.unwrap_or(usual),
            width: self.width.map_or(USUAL_SIZE.0, Bounded::get) as u16,
            height: self.height.map_or(USUAL_SIZE.1, Bounded::get) as u16,
            seats,
        }
    }
}

/// How a node serves VNC on a network: always with TLS and a password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Vnc {
    /// Where viewers of seat 0 connect. Further seats have the next ports.
    pub listen: SocketAddr,
    /// The node's certificate and its chain, as PEM.
    pub certificate: PathBuf,
    /// The certificate's key, as PEM.
    pub key_file: PathBuf,
    /// The viewers' password.
    pub password_file: PathBuf,
}

/// Checks `[vnc]` against the guest's `screens`.
pub(super) fn vnc(
    source: &Source,
    table: Option<Spanned<Vnc>>,
    screens: Option<Screens>,
) -> Result<Option<Vnc>, ConfigError> {
    let Some(table) = table else { return Ok(None) };
    let Some(Screens { seats, .. }) = screens else {
        let fix = "remove this table; a new machine gets a screen with [guest.screen] in cluster.toml";
        return Err(source.wrong(&table, "vnc", "the guest has no screen", fix));
    };
    let vnc = table.get_ref();
    let port = vnc.listen.port();
    if port == 0 || port.checked_add(u16::from(seats) - 1).is_none() {
        let what = format!("the seats' ports cannot start at {port}");
        return Err(source.wrong(&table, "vnc.listen", what, "use a port like 5900"));
    }
    Ok(Some(Vnc {
        listen: vnc.listen,
        certificate: source.relative(&vnc.certificate),
        key_file: source.secret(&vnc.key_file),
        password_file: source.secret(&vnc.password_file),
    }))
}
