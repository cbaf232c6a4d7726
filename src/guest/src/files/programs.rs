//! Gives kernels and firmware the one form that a board loads: not compressed, and ELF for a microcontroller.

use std::io::Read;
use std::path::Path;

use diskimage::Compression;
use ihex::Record;
use machine::devices::vga;

use super::images::{unreadable, unusable};
use super::opener::{Opener, read_start};
use crate::settings::ConfigError;

/// Of a kernel, a firmware or an initramfs, which are kept in memory. A kernel has some 50 MiB.
const BYTES_MAX: u64 = 2 << 30;
const UNPACKED_BYTES_MAX: u64 = 512 << 20;
/// Two magic numbers begin each block of a UF2 file, and one ends it.
const UF2_START: &[u8] = b"UF2\nWQ]\x9e";
const UF2_END: u32 = 0x0ab1_6f30;
const UF2_NOT_FOR_FLASH: u32 = 1;

/// Addresses, and the bytes from there on.
type Segments = Vec<(u32, Vec<u8>)>;

/// Reads the file at `path`, and `convert`s it. `fix`: what to do if it cannot be read.
pub(super) fn read(
    opener: &dyn Opener,
    path: &Path,
    fix: &'static str,
    convert: impl FnOnce(Vec<u8>) -> Result<Vec<u8>, String>,
) -> Result<Vec<u8>, ConfigError> {
    let file = opener.open(path).map_err(|error| unreadable(path, error, fix))?;
    if file.bytes() > BYTES_MAX {
        return Err(unusable(
            path,
            format!("it is longer than {} MiB", BYTES_MAX >> 20),
            fix,
        ));
    }
    let bytes = read_start(&*file, BYTES_MAX).map_err(|error| unreadable(path, error, fix))?;
    convert(bytes).map_err(|what| {
        unusable(
            path,
            what,
            "name another file, get this one again, or build it for this board",
        )
    })
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn unpack(bytes: Vec<u8>) -> Result<Vec<u8>, String> {
    let Some(compression) = Compression::of(&bytes) else {
        return Ok(bytes);
    };
    let mut plain = Vec::new();
    match compression
        .reader(&bytes)
        .and_then(|it| it.take(UNPACKED_BYTES_MAX + 1).read_to_end(&mut plain))
    {
        Ok(length) if length as u64 > UNPACKED_BYTES_MAX => {
            Err(format!("it unpacks to more than {} MiB", UNPACKED_BYTES_MAX >> 20))
        }
        Ok(_) => Ok(plain),
        Err(error) => Err(format!("it is damaged or cut off, and does not unpack: {error}")),
    }
}

/// Whether a file that begins with `start` is an EFI program with a compressed kernel in it (Linux' zboot).
pub(crate) fn is_zboot(start: &[u8]) -> bool {
    start.starts_with(b"MZ") && start.get(4..8) == Some(b"zimg")
}

/// The kernel in a file.
///
/// # Errors
/// Says why it cannot be unpacked.
pub fn kernel(file: Vec<u8>) -> Result<Vec<u8>, String> {
    /// The last section may be rounded up.
    const PAGE_BYTES: u64 = 4096;
    let kernel = unpack_kernel(file)?;
    match efi_program_bytes(&kernel).filter(|needed| *needed > kernel.len() as u64 + PAGE_BYTES) {
        Some(needed) => Err(format!(
            "the kernel is cut off: it has {} of {needed} bytes",
            kernel.len()
        )),
        None => Ok(kernel),
    }
}

/// Most kernels are also EFI programs, and only that header (PE) tells how long their file is.
fn efi_program_bytes(file: &[u8]) -> Option<u64> {
    let header = file
        .get(word(file, 60)? as usize..)
        .filter(|it| file.starts_with(b"MZ") && it.starts_with(b"PE\0\0"))?;
    let (count, optional_bytes) = (word(header, 6)? & 0xffff, word(header, 20)? & 0xffff);
    let sections = header
        .get(24 + optional_bytes as usize..)?
        .chunks(40)
        .take(count as usize);
    sections
        .filter_map(|section| Some(u64::from(word(section, 16)?) + u64::from(word(section, 20)?)))
        .max()
}

fn unpack_kernel(file: Vec<u8>) -> Result<Vec<u8>, String> {
    let file = unpack(file)?;
    if !is_zboot(&file) {
        return Ok(file);
    }
    let payload = || file.get(word(&file, 8)? as usize..)?.get(..word(&file, 12)? as usize);
    let payload = payload().ok_or("the kernel in this EFI program is cut off")?;
    Compression::of(payload).ok_or("the kernel in this EFI program is not compressed by gzip, xz, zstd or bzip2")?;
    // Some versions count the unpacked length, which follows the stream, as a part of it.
    unpack(payload.to_vec())
        .or_else(|error| unpack(payload[..payload.len().saturating_sub(4)].to_vec()).map_err(|_| error))
}

/// The forms of a microcontroller's firmware besides ELF.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flash {
    Hex,
    Uf2,
    Binary,
}

impl Flash {
    /// That of a file which begins with `start`.
    pub(crate) fn of(start: &[u8]) -> Option<Flash> {
        let text = start.strip_prefix(b"\xef\xbb\xbf").unwrap_or(start).trim_ascii_start();
        if text.first() == Some(&b':') && text.get(1..11)?.iter().all(u8::is_ascii_hexdigit) {
            return Some(Flash::Hex);
        }
        if start.starts_with(UF2_START) {
            return Some(Flash::Uf2);
        }
        // A vector table: the stack is in SRAM, and the reset handler is Thumb code below that.
        let (stack, reset) = (word(start, 0)?, word(start, 4)?);
        (stack >> 24 == 0x20 && stack % 4 == 0 && reset % 2 == 1 && reset < 0x2000_0000).then_some(Flash::Binary)
    }
}

/// The firmware in a file.
///
/// # Errors
/// Says what is wrong with it, and where.
pub fn firmware(file: Vec<u8>, is_microcontroller: bool) -> Result<Vec<u8>, String> {
    let file = unpack(file)?;
    match (Flash::of(&file), is_microcontroller) {
        (None, true) if !file.starts_with(b"\x7fELF") => {
            Err("it is not an ELF, Intel HEX or UF2 file, and does not begin with a vector table".to_owned())
        }
        (None, _) | (Some(Flash::Binary), false) => Ok(file),
        (Some(_), false) => Err("it is a microcontroller's firmware, for the board mps2-an385".to_owned()),
        (Some(Flash::Hex), true) => elf(hex(&file)?),
        (Some(Flash::Uf2), true) => elf(uf2(&file)?),
        (Some(Flash::Binary), true) => match word(&file, 4).unwrap_or_default() {
            reset if (reset as usize) < file.len() => elf(vec![(0, file)]),
            reset => Err(format!(
                "its reset handler at {reset:#010x} is beyond its end: it is cut off, or not linked for flash at address 0"
            )),
        },
    }
}

/// Whether a PC's firmware of this length is a BIOS. UEFI takes megabytes.
pub(crate) fn is_bios(bytes: u64) -> bool {
    bytes <= 256 << 10
}

pub(crate) const VARIABLE_STORE: &str = "is UEFI's variable store, not its code";

/// Whether a file of so many `bytes` that begins with `start` is only a firmware volume with variables (UEFI PI 1.8, volume 3, 3.2.1).
pub(crate) fn is_variable_store(start: &[u8], bytes: u64) -> bool {
    const NV_DATA: [u8; 16] = 0x504f_5b07_4727_85a9_4c8b_7696_fff1_2b8d_u128.to_le_bytes();
    start.get(16..32) == Some(&NV_DATA) && word(start, 32).is_some_and(|length| u64::from(length) >= bytes)
}

/// The option ROM in a file. Its third byte counts its sectors (PCI Firmware Specification 3.0, 5.2.1).
pub(super) fn option_rom(file: Vec<u8>) -> Result<Vec<u8>, String> {
    /// A PC has room for option ROMs from 0xc0000 to 0xe0000.
    const ROM_BYTES_MAX: usize = 128 << 10;
    let file = unpack(file)?;
    match file[..] {
        [0x55, 0xaa, sectors, ..] if file.len() < usize::from(sectors) * 512 => {
            Err("the VGA BIOS is cut off".to_owned())
        }
        [0x55, 0xaa, ..] if pci_ids(&file).is_some_and(|ids| ids != [vga::HEADER.vendor, vga::HEADER.device]) => {
            Err("it is the option ROM of another device; the standard VGA needs vgabios-stdvga.bin".to_owned())
        }
        [0x55, 0xaa, 1..=255, ..] if file.len() <= ROM_BYTES_MAX => Ok(file),
        _ => Err("it is not a VGA BIOS, such as SeaBIOS's vgabios-stdvga.bin".to_owned()),
    }
}

/// The vendor and the device that an option ROM is for (5.1.2), if it says so.
fn pci_ids(rom: &[u8]) -> Option<[u16; 2]> {
    let word = |at: usize| Some(u16::from_le_bytes(*rom.get(at..)?.first_chunk()?));
    let data = usize::from(word(0x18)?);
    rom.get(data..)?
        .starts_with(b"PCIR")
        .then_some([word(data + 4)?, word(data + 6)?])
}

fn hex(file: &[u8]) -> Result<Segments, String> {
    let text = quorate_host::text::decode(file).map_err(|error| error.to_string())?;
    let (mut segments, mut base, mut has_ended) = (Vec::new(), 0, false);
    for (number, line) in (1..).zip(text.lines().map(str::trim)).filter(|it| !it.1.is_empty()) {
        let record = Record::from_record_string(line).map_err(|error| format!("line {number}: {error}"))?;
        has_ended = record == Record::EndOfFile;
        match record {
            Record::Data { offset, value } => segments.push((base + u32::from(offset), value)),
            Record::ExtendedSegmentAddress(segment) => base = u32::from(segment) << 4,
            Record::ExtendedLinearAddress(upper) => base = u32::from(upper) << 16,
            Record::EndOfFile => base = 0,
            // The processor begins where its vector table says.
            Record::StartSegmentAddress { .. } | Record::StartLinearAddress(_) => {}
        }
    }
    has_ended
        .then_some(segments)
        .ok_or_else(|| "it is cut off: its end-of-file record is missing".to_owned())
}

fn uf2(file: &[u8]) -> Result<Segments, String> {
    let (blocks, rest) = file.as_chunks::<512>();
    if !rest.is_empty() || word(file, 24).is_none_or(|count| count as usize > blocks.len()) {
        return Err("it is cut off: blocks are missing".to_owned());
    }
    let mut segments = Vec::new();
    for (number, block) in blocks.iter().enumerate() {
        let [flags, address, length, end] = [8, 12, 16, 508].map(|at| word(block, at).unwrap_or_default());
        let data = block[32..508]
            .get(..length as usize)
            .filter(|_| block.starts_with(UF2_START) && end == UF2_END);
        let data = data.ok_or_else(|| format!("block {number} is damaged"))?;
        if flags & UF2_NOT_FOR_FLASH == 0 {
            segments.push((address, data.to_vec()));
        }
    }
    Ok(segments)
}

/// An executable for 32-bit ARM that loads `pieces`. Its hash is a part of the machine's identity, so its layout must never change.
fn elf(mut pieces: Segments) -> Result<Vec<u8>, String> {
    const HEADER_BYTES: u16 = 52;
    const ENTRY_BYTES: u16 = 32;
    pieces.retain(|(_, bytes)| !bytes.is_empty());
    pieces.sort_by_key(|(address, _)| *address);
    let mut segments = Segments::new();
    for (address, bytes) in pieces {
        match segments
            .last_mut()
            .map(|(start, last)| ((address - *start) as usize, last))
        {
            Some((offset, last)) if offset < last.len() => {
                return Err(format!("it has two values for the address {address:#010x}"));
            }
            Some((offset, last)) if offset == last.len() => last.extend(bytes),
            _ => segments.push((address, bytes)),
        }
    }
    let count = u16::try_from(segments.len()).map_err(|_| "it has more than 65535 separate ranges")?;
    // e_ident, ET_EXEC, EM_ARM
    let mut file = b"\x7fELF\x01\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x28\0".to_vec();
    // e_version, e_entry, e_phoff, e_shoff, e_flags
    file.extend([1, 0, HEADER_BYTES.into(), 0, 0].map(u32::to_le_bytes).as_flattened());
    file.extend(
        [HEADER_BYTES, ENTRY_BYTES, count, 0, 0, 0]
            .map(u16::to_le_bytes)
            .as_flattened(),
    );
    let mut offset = u32::from(HEADER_BYTES) + u32::from(ENTRY_BYTES) * u32::from(count);
    for (address, bytes) in &segments {
        let length = bytes.len() as u32;
        // PT_LOAD, readable and executable
        file.extend(
            [1, offset, *address, *address, length, length, 5, 1]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        offset += length;
    }
    file.extend(segments.into_iter().flat_map(|(_, bytes)| bytes));
    Ok(file)
}
