//! Times in milliseconds.

pub const SECOND: u64 = 1000;
pub const MINUTE: u64 = 60 * SECOND;
pub const HOUR: u64 = 60 * MINUTE;
pub const DAY: u64 = 24 * HOUR;

/// For people.
pub fn span(ms: u64) -> String {
    if (SECOND..5 * SECOND).contains(&ms) {
        return format!("{}.{} s", ms / SECOND, ms % SECOND / 100);
    }
    let units = [(DAY, "days"), (HOUR, "hours"), (MINUTE, "minutes"), (SECOND, "s")];
    let (length, unit) = units.into_iter().find(|it| ms >= 2 * it.0).unwrap_or((1, "ms"));
    format!("{} {unit}", ms.saturating_add(length / 2) / length)
}
