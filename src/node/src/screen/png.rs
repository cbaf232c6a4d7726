//! A picture as a PNG file (ISO 15948), in its simplest form: 8 bits a colour, no filters.

use machine::Picture;
use miniz_oxide::deflate::compress_to_vec_zlib;

/// The bytes of the file.
#[must_use]
pub fn png(picture: &Picture) -> Vec<u8> {
    let size = [picture.width(), picture.height()].map(|pixels| u32::from(pixels).to_be_bytes());
    let header = [size.as_flattened(), &[8, 2, 0, 0, 0]].concat();
    let mut rows = Vec::new();
    for row in picture.rgb().chunks(3 * usize::from(picture.width())) {
        rows.push(0);
        rows.extend_from_slice(row);
    }
    let mut file = b"\x89PNG\r\n\x1a\n".to_vec();
    for (kind, data) in [
        (b"IHDR", header),
        (b"IDAT", compress_to_vec_zlib(&rows, 1)),
        (b"IEND", Vec::new()),
    ] {
        let chunk = [kind, &data[..]].concat();
        file.extend((data.len() as u32).to_be_bytes());
        file.extend(&chunk);
        file.extend(crc32fast::hash(&chunk).to_be_bytes());
    }
    file
}
