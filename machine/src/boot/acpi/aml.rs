//! The ACPI machine language, as far as our boards need it (ACPI 6.5, 20.2): each function returns the bytes of one object or term.
//! The descriptors of resources are in [`super::resources`].

/// Logical and arithmetic terms for [`operation`]: their operands, then the target.
pub(crate) mod opcode {
    /// Store: value, target.
    pub(crate) const STORE: u8 = 0x70;
    /// Decrement: target.
    pub(crate) const DECREMENT: u8 = 0x76;
    /// ShiftLeft: value, distance, target.
    pub(crate) const SHIFT_LEFT: u8 = 0x79;
    /// And: two values, target.
    pub(crate) const AND: u8 = 0x7b;
    /// Or: two values, target.
    pub(crate) const OR: u8 = 0x7d;
    /// FindSetRightBit: value, target; the lowest bit is 1.
    pub(crate) const FIND_SET_RIGHT_BIT: u8 = 0x82;
    /// Notify: device, value.
    pub(crate) const NOTIFY: u8 = 0x86;
    /// CreateWordField: buffer, offset in bytes, name.
    pub(crate) const CREATE_WORD_FIELD: u8 = 0x8b;
    /// Return: value.
    pub(crate) const RETURN: u8 = 0xa4;
}

/// A target where no result is wanted.
pub(crate) const NOWHERE: [u8; 1] = [0x00];
/// The first local variable of a method.
pub(crate) const LOCAL0: [u8; 1] = [0x60];
/// The first argument of a method.
pub(crate) const ARGUMENT0: [u8; 1] = [0x68];

/// Spaces of an operation region.
pub(crate) const PCI_CONFIG: u8 = 0x02;
/// Ports.
pub(crate) const SYSTEM_IO: u8 = 0x01;

const ROOT: char = '\\';
const DUAL_NAME: u8 = 0x2e;
const MULTIPLE_NAMES: u8 = 0x2f;
const EXTENDED: u8 = 0x5b;

/// A number, in the shortest form.
pub(crate) fn integer(value: u64) -> Vec<u8> {
    let bytes = value.to_le_bytes();
    let (prefix, length) = match value {
        0 | 1 => return vec![value as u8],
        2..=0xff => (0x0a, 1),
        0x100..=0xffff => (0x0b, 2),
        0x1_0000..=0xffff_ffff => (0x0c, 4),
        _ => (0x0e, 8),
    };
    [&[prefix], &bytes[..length]].concat()
}

/// A text, of ASCII characters.
pub(crate) fn string(text: &str) -> Vec<u8> {
    [b"\x0d", text.as_bytes(), b"\0"].concat()
}

/// The identifier of a device as a number: three letters and four hexadecimal digits, like `PNP0A03`.
pub(crate) fn eisa_id(id: &str) -> Vec<u8> {
    let letters = id
        .bytes()
        .take(3)
        .fold(0, |value, letter| value << 5 | u16::from(letter - b'@'));
    let number = u16::from_str_radix(&id[3..], 16).expect("four hexadecimal digits");
    let bytes = [letters.to_be_bytes(), number.to_be_bytes()].concat();
    [&[0x0c], &bytes[..]].concat()
}

/// Bytes.
pub(crate) fn buffer(bytes: &[u8]) -> Vec<u8> {
    enclosed(&[0x11], &[integer(bytes.len() as u64), bytes.to_vec()])
}

/// A list of objects.
pub(crate) fn package(elements: &[Vec<u8>]) -> Vec<u8> {
    let count = u8::try_from(elements.len()).expect("a package has at most 255 elements");
    enclosed(&[0x12], &[vec![count], elements.concat()])
}

/// A name, from the root on if it begins with `\`; its parts have up to four characters and points between them.
pub(crate) fn path(text: &str) -> Vec<u8> {
    let relative = text.trim_start_matches(ROOT);
    let mut bytes = text.as_bytes()[..text.len() - relative.len()].to_vec();
    let parts: Vec<&str> = relative.split('.').filter(|part| !part.is_empty()).collect();
    match parts.len() {
        0 => bytes.push(0),
        1 => {}
        2 => bytes.push(DUAL_NAME),
        count => bytes.extend([MULTIPLE_NAMES, count as u8]),
    }
    for part in parts {
        assert!(part.len() <= 4, "{text}: a part has up to four characters");
        bytes.extend(part.bytes().chain(std::iter::repeat(b'_')).take(4));
    }
    bytes
}

/// Gives `value` a name.
pub(crate) fn name(name: &str, value: &[u8]) -> Vec<u8> {
    [&[0x08], &path(name)[..], value].concat()
}

/// Objects inside of something that exists.
pub(crate) fn scope(name: &str, objects: &[Vec<u8>]) -> Vec<u8> {
    enclosed(&[0x10], &[path(name), objects.concat()])
}

/// A device and its objects.
pub(crate) fn device(name: &str, objects: &[Vec<u8>]) -> Vec<u8> {
    enclosed(&[EXTENDED, 0x82], &[path(name), objects.concat()])
}

/// A method with so many arguments. Only one runs at a time, so it may create names.
pub(crate) fn method(name: &str, arguments: u8, terms: &[Vec<u8>]) -> Vec<u8> {
    const SERIALIZED: u8 = 1 << 3;
    enclosed(&[0x14], &[path(name), vec![arguments | SERIALIZED], terms.concat()])
}

/// A condition, and what is done if it is not zero.
pub(crate) fn when(condition: &[u8], terms: &[Vec<u8>]) -> Vec<u8> {
    enclosed(&[0xa0], &[condition.to_vec(), terms.concat()])
}

/// One of the terms of [`opcode`] with its operands.
pub(crate) fn operation(opcode: u8, operands: &[&[u8]]) -> Vec<u8> {
    [&[opcode], &operands.concat()[..]].concat()
}

/// Registers in one of the spaces: from `offset` on `length` bytes, each with a name.
pub(crate) fn byte_registers(region: &str, space: u8, offset: u64, names: &[&str]) -> Vec<u8> {
    const BYTE_ACCESS: u8 = 1;
    const BITS: u8 = 8;
    let length = integer(names.len() as u64);
    let declared = [
        &[EXTENDED, 0x80],
        &path(region)[..],
        &[space],
        &integer(offset),
        &length,
    ]
    .concat();
    let fields = names
        .iter()
        .flat_map(|name| [path(name), vec![BITS]].concat())
        .collect();
    let field = enclosed(&[EXTENDED, 0x81], &[path(region), vec![BYTE_ACCESS], fields]);
    [declared, field].concat()
}

/// `parts` behind their length, which counts itself (20.2.4).
fn enclosed(opcode: &[u8], parts: &[Vec<u8>]) -> Vec<u8> {
    let contents = parts.concat();
    let length = contents.len();
    let package_length = match length {
        0..0x3f => vec![length as u8 + 1],
        _ => {
            let more = (1..=3).find(|more| length + 1 + more < 1 << (4 + 8 * more));
            let more = more.expect("a table is shorter than 256 MiB");
            let total = length + 1 + more;
            let lead = (more << 6 | total & 0xf) as u8;
            [&[lead], &(total >> 4).to_le_bytes()[..more]].concat()
        }
    };
    [opcode, &package_length, &contents].concat()
}

#[cfg(test)]
mod test {
    use super::*;

    /// As `iasl` compiles them.
    #[test]
    fn objects_have_the_bytes_of_other_compilers() {
        assert_eq!(name("_HID", &eisa_id("PNP0A03")), *b"\x08_HID\x0c\x41\xd0\x0a\x03");
        assert_eq!(name("_UID", &integer(0)), *b"\x08_UID\x00");
        assert_eq!(integer(0x1234), [0x0b, 0x34, 0x12]);
        assert_eq!(path("\\_SB.PCI0.ISA"), *b"\\\x2f\x03_SB_PCI0ISA_");
        assert_eq!(path("\\_SB.PCI0"), *b"\\\x2e_SB_PCI0");
        assert_eq!(path("\\"), *b"\\\0");
        assert_eq!(package(&[integer(5), integer(1)]), [0x12, 5, 2, 0x0a, 5, 1]);
        assert_eq!(buffer(&[7, 8]), [0x11, 5, 0x0a, 2, 7, 8]);
    }

    #[test]
    fn lengths_count_themselves() {
        for (contents, length) in [
            (0x3e, &[0x3f][..]),
            (0x3f, &[0x41, 0x04]),
            (0xffd, &[0x4f, 0xff]),
            (0xffe, &[0x81, 0x00, 0x01]),
        ] {
            let bytes = enclosed(&[0x10], &[vec![0; contents]]);
            assert_eq!(bytes[1..=length.len()], *length, "{contents:#x}");
            assert_eq!(bytes.len(), 1 + length.len() + contents);
        }
    }
}
