//! The GPU's state: the driver's images (resources), and which of them are shown. [`Resources::are_possible`] has the invariants.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::screen::{BGRA, Channels, Extent, PIXEL_BYTES, Plane, Scanout, Screens};

/// A compositor has a few for each window.
pub(super) const RESOURCES_MAX: usize = 1024;
/// Of all resources together: 256 MiB in single pages, which is what QEMU allows. Each digest reads them.
pub(super) const EXTENTS_MAX: usize = 65_536;
/// Width and height of a cursor (virtio 1.2 5.7.6.6).
const CURSOR_PIXELS: u16 = 64;

/// Why a command is refused, with the number of the answer (5.7.6.7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refused {
    Other = 0x1200,
    Memory = 0x1201,
    Scanout = 0x1202,
    Resource = 0x1203,
    Parameter = 0x1205,
}

/// Left, top, width and height, in pixels.
type Area = [u32; 4];

#[derive(Debug, Serialize, Deserialize)]
struct Resource {
    format: u32,
    width: u16,
    height: u16,
    backing: Vec<Extent>,
}

/// `enum virtio_gpu_formats` (5.7.6.8). Linux says of its cursors that they have no alpha, so that makes no difference.
fn channels(format: u32) -> Option<Channels> {
    match format {
        1 | 2 => Some(BGRA),
        3 | 4 => Some([3, 2, 1, 0]),
        67 | 134 => Some([2, 1, 0, 3]),
        68 | 121 => Some([1, 2, 3, 0]),
        _ => None,
    }
}

/// Pieces of memory, by address and length, as one buffer.
fn extents(pieces: impl Iterator<Item = (u64, u32)>) -> impl Iterator<Item = Extent> {
    pieces.scan(0, |end, (address, bytes)| {
        let offset = std::mem::replace(end, *end + u64::from(bytes));
        Some(Extent { offset, address, bytes })
    })
}

impl Resource {
    /// A part of it; `None`: that is not inside.
    fn plane(&self, [left, top, width, height]: Area) -> Option<Plane<'_>> {
        if left.checked_add(width)? > u32::from(self.width) || top.checked_add(height)? > u32::from(self.height) {
            return None;
        }
        let whole = Plane::of(&self.backing, self.width, self.height);
        Some(Plane {
            first: u64::from(top) * whole.stride + u64::from(left) * PIXEL_BYTES as u64,
            width: width as u16,
            height: height as u16,
            channels: channels(self.format)?,
            ..whole
        })
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Resources {
    by_id: BTreeMap<u32, Resource>,
    /// What is on the screen.
    shown: Option<(u32, Area)>,
    /// The cursor's resource; 0: none.
    cursor: u32,
    /// Its top left corner.
    cursor_at: [i32; 2],
    /// See [`Scanout::version`].
    version: u64,
}

impl Resources {
    pub(super) fn create(&mut self, id: u32, format: u32, width: u32, height: u32) -> Result<(), Refused> {
        if id == 0 || self.by_id.contains_key(&id) {
            return Err(Refused::Resource);
        }
        let (Some(_), Ok(width), Ok(height)) = (channels(format), width.try_into(), height.try_into()) else {
            return Err(Refused::Parameter);
        };
        if self.by_id.len() >= RESOURCES_MAX {
            return Err(Refused::Memory);
        }
        self.by_id.insert(
            id,
            Resource {
                format,
                width,
                height,
                backing: Vec::new(),
            },
        );
        Ok(())
    }

    pub(super) fn remove(&mut self, id: u32) -> Result<(), Refused> {
        self.by_id.remove(&id).ok_or(Refused::Resource)?;
        self.shown.take_if(|(shown, _)| *shown == id);
        if self.cursor == id {
            self.cursor = 0;
        }
        self.changed();
        Ok(())
    }

    /// `pieces`: address and length of each.
    pub(super) fn attach(&mut self, id: u32, pieces: &[(u64, u32)]) -> Result<(), Refused> {
        if self.extent_count() + pieces.len() > EXTENTS_MAX {
            return Err(Refused::Memory);
        }
        let resource = self.by_id.get_mut(&id).ok_or(Refused::Resource)?;
        if !resource.backing.is_empty() {
            return Err(Refused::Other);
        }
        resource.backing = extents(pieces.iter().copied()).collect();
        Ok(())
    }

    pub(super) fn detach(&mut self, id: u32) -> Result<(), Refused> {
        self.by_id.get_mut(&id).ok_or(Refused::Resource)?.backing = Vec::new();
        Ok(())
    }

    /// Checks that the pixels at `offset` of the backing are those of `area` anyway.
    pub(super) fn transfer(&self, id: u32, area: Area, offset: u64) -> Result<(), Refused> {
        match self.get(id)?.plane(area) {
            Some(plane) if plane.first == offset => Ok(()),
            _ => Err(Refused::Parameter),
        }
    }

    pub(super) fn flush(&mut self, id: u32) -> Result<(), Refused> {
        self.get(id)?;
        self.changed();
        Ok(())
    }

    /// Resource 0 switches the screen off.
    pub(super) fn show(&mut self, id: u32, area: Area) -> Result<(), Refused> {
        self.shown = match id {
            0 => None,
            _ => self.as_screen(id, area).map(|_| Some((id, area)))?,
        };
        self.changed();
        Ok(())
    }

    /// Without an `id` the cursor only moves; resource 0 hides it.
    pub(super) fn set_cursor(&mut self, id: Option<u32>, at: [i32; 2]) -> Result<(), Refused> {
        if let Some(id @ 1..) = id {
            self.get(id)?;
        }
        (self.cursor, self.cursor_at) = (id.unwrap_or(self.cursor), at);
        self.changed();
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        *self = Resources {
            version: self.version,
            ..Resources::default()
        };
        self.changed();
    }

    /// A screen that is off is black, and has this size.
    pub(super) fn scanout(&self, [width, height]: [u16; 2]) -> Scanout<'_> {
        let plane = self.shown.and_then(|(id, area)| self.as_screen(id, area).ok());
        let cursor = plane.and(self.by_id.get(&self.cursor)).and_then(|cursor| {
            cursor.plane([0, 0, cursor.width, cursor.height].map(|pixels| pixels.min(CURSOR_PIXELS).into()))
        });
        Scanout {
            plane: plane.unwrap_or(Plane::of(&[], width, height)),
            cursor: cursor.map(|cursor| (cursor, self.cursor_at)),
            version: self.version,
        }
    }

    /// Whether all is within its limits, backings have no gaps, and what is shown is there.
    pub(super) fn are_possible(&self) -> bool {
        let is_whole = |Resource { backing, .. }: &Resource| {
            extents(backing.iter().map(|extent| (extent.address, extent.bytes))).eq(backing.iter().copied())
        };
        self.by_id.len() <= RESOURCES_MAX
            && self.extent_count() <= EXTENTS_MAX
            && self.by_id.values().all(is_whole)
            && self.shown.is_none_or(|(id, area)| self.as_screen(id, area).is_ok())
    }

    /// Without the backings, which are long.
    pub(super) fn describe(&self) -> serde_json::Value {
        serde_json::json!({
            "resources": self.by_id.len(),
            "extents": self.extent_count(),
            "shown": self.shown,
            "cursor": self.cursor,
            "cursor_at": self.cursor_at,
            "version": self.version,
        })
    }

    fn as_screen(&self, id: u32, area: Area) -> Result<Plane<'_>, Refused> {
        let fits = |plane: &Plane<'_>| {
            (1..=*Screens::WIDTHS.end()).contains(&plane.width) && (1..=*Screens::HEIGHTS.end()).contains(&plane.height)
        };
        self.get(id)?.plane(area).filter(fits).ok_or(Refused::Parameter)
    }

    fn get(&self, id: u32) -> Result<&Resource, Refused> {
        self.by_id.get(&id).ok_or(Refused::Resource)
    }

    fn extent_count(&self) -> usize {
        self.by_id.values().map(|resource| resource.backing.len()).sum()
    }

    fn changed(&mut self) {
        self.version = self.version.wrapping_add(1);
    }
}
