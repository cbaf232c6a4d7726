//! The `metadata.json` of a Vagrant box.

use serde_json::Value;

use super::{Description, Drive, Part};

/// An image shows its own format and architecture.
const HARMLESS: &str = "provider format architecture disks/format,name";
/// It has a few lines.
const BYTES_MAX: usize = 64 << 10;

/// The members of an object, or of all objects in a list.
fn parts(value: &Value) -> Vec<Part> {
    let part = |(name, value): (&String, &Value)| {
        Part::new(
            name,
            &value.as_str().map_or(value.to_string(), str::to_owned),
            parts(value),
        )
    };
    match value {
        Value::Array(all) => all.iter().flat_map(parts).collect(),
        _ => value.as_object().into_iter().flatten().map(part).collect(),
    }
}

/// A box that lists no disks has its `images`.
pub(crate) fn parse(text: &str, images: &[String]) -> Option<Description> {
    let metadata = serde_json::from_str(Some(text).filter(|it| it.len() <= BYTES_MAX)?).ok()?;
    let (root, mut read) = (Part::new("", "", parts(&metadata)), Description::default());
    read.drives = match (root.child("disks"), root.child("provider")) {
        (Some(disks), _) => disks
            .parts
            .iter()
            .filter(|it| it.name() == "path")
            .filter_map(Part::text)
            .map(Drive::of)
            .collect(),
        (None, provider) => provider.map(|_| images.iter().map(|it| Drive::of(it)).collect())?,
    };
    if let [only] = &mut read.drives[..] {
        only.bytes = root.parsed("virtual_size", |gib| gib.parse::<u64>().ok()?.checked_mul(1 << 30));
    }
    Some(read.finish(&root, HARMLESS))
}
