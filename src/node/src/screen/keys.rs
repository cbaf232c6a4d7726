//! From a viewer's names of keys to Linux' codes (input-event-codes.h).
//!
//! Most viewers send scan codes, which name a place on the keyboard: then the guest's layout applies. Others send only keysyms
//! (RFC 6143 7.5.4), which name a character: for these the guest must have the US layout.

use quorate_protocol::log::SeatEvent;

/// The rows of a US keyboard: the first key's code, and the characters without and with Shift.
const ROWS: [(u8, &str, &str); 4] = [
    (2, "1234567890-=", "!@#$%^&*()_+"),
    (16, "qwertyuiop[]", "QWERTYUIOP{}"),
    (30, "asdfghjkl;'`", "ASDFGHJKL:\"~"),
    (43, "\\zxcvbnm,./", "|ZXCVBNM<>?"),
];

/// Other keysyms: the first of a run, and the codes. Caps Lock is left out, because the viewer has applied it to the characters.
const KEYSYMS: &[(u32, &[u8])] = &[
    (0x20, &[57]),                                               // space
    (0xfe03, &[100]),                                            // AltGr
    (0xfe20, &[15]),                                             // Tab with Shift
    (0xff08, &[14, 15]),                                         // Backspace, Tab
    (0xff0d, &[28]),                                             // Enter
    (0xff13, &[119, 70, 99]),                                    // Pause, Scroll Lock, SysRq
    (0xff1b, &[1]),                                              // Escape
    (0xff50, &[102, 105, 103, 106, 108, 104, 109, 107]),         // Home, arrows, pages, End
    (0xff61, &[99]),                                             // Print
    (0xff63, &[110]),                                            // Insert
    (0xff67, &[127]),                                            // Menu
    (0xff7f, &[69]),                                             // Num Lock
    (0xff8d, &[96]),                                             // the keypad: Enter,
    (0xff95, &[71, 75, 72, 77, 80, 73, 81, 79, 76, 82, 83]),     // Home to Delete,
    (0xffaa, &[55, 78, 121, 74, 83, 98]),                        // signs,
    (0xffb0, &[82, 79, 80, 81, 75, 76, 77, 71, 72, 73]),         // digits
    (0xffbe, &[59, 60, 61, 62, 63, 64, 65, 66, 67, 68, 87, 88]), // F1 to F12
    (0xffe1, &[42, 54, 29, 97]),                                 // Shift, Ctrl
    (0xffe7, &[56, 100, 56, 100, 125, 126]),                     // Meta, Alt, Super
    (0xffff, &[111]),                                            // Delete
];

/// Scan codes of an XT keyboard that differ from Linux' codes, likewise. Bit 7 stands for the prefix 0xe0.
const SCAN_CODES: &[(u32, &[u8])] = &[
    (0x54, &[99]),                      // SysRq
    (0x59, &[117]),                     // = on the keypad
    (0x70, &[93, 123, 122, 89]),        // Kana, Hanja, Hangul, Ro
    (0x79, &[92]),                      // Henkan
    (0x7b, &[94]),                      // Muhenkan
    (0x7d, &[124, 121]),                // Yen, the keypad's comma
    (0x9c, &[96, 97]),                  // Enter on the keypad, right Ctrl
    (0xb5, &[98]),                      // the keypad's slash
    (0xb7, &[99, 100]),                 // Print, right Alt
    (0xc6, &[119, 102, 103, 104]),      // Pause, Home, up, Page Up
    (0xcb, &[105]),                     // left
    (0xcd, &[106]),                     // right
    (0xcf, &[107, 108, 109, 110, 111]), // End, down, Page Down, Insert, Delete
    (0xdb, &[125, 126, 127]),           // Meta, Menu
];
/// The others, up to F12, are Linux' codes.
const SAME_SCAN_CODES: std::ops::RangeInclusive<u32> = 1..=0x58;

/// The event for a key; `None`: the guest's keyboard has no such key. `scan_code` is 0 if the viewer does not know it.
pub(super) fn key(keysym: u32, scan_code: u32, down: bool) -> Option<SeatEvent> {
    let code = find(SCAN_CODES, scan_code)
        .or(SAME_SCAN_CODES.contains(&scan_code).then_some(scan_code as u8))
        .or_else(|| find(KEYSYMS, keysym));
    let (code, shift) = code.map(|code| (code, None)).or_else(|| character(keysym))?;
    Some(SeatEvent::Key { code, down, shift })
}

fn find(runs: &[(u32, &[u8])], name: u32) -> Option<u8> {
    runs.iter()
        .find_map(|(first, codes)| codes.get(name.checked_sub(*first)? as usize).copied())
}

fn character(keysym: u32) -> Option<(u8, Option<bool>)> {
    let character = char::from_u32(keysym)?;
    ROWS.iter().find_map(|(first, plain, shifted)| {
        let place = plain.find(character).or(shifted.find(character))?;
        Some((first + place as u8, Some(shifted.contains(character))))
    })
}
