//! Times as people read and write them, in the host's time zone.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};
use quorate_history::Line;
use serde_json::Value;

fn timestamp(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms.cast_signed()).unwrap_or_default()
}

pub fn local(ms: u64) -> String {
    timestamp(ms)
        .to_zoned_datetime(TimeZone::system())
        .strftime("%a %F %T %Z")
        .to_string()
}

/// `line` for scripts.
pub fn json(line: &Line) -> Value {
    let mut json = line.json();
    json["time"] = format!("{:.3}", timestamp(line.at_ms)).into();
    json
}

/// A time in the past, in milliseconds since the UNIX epoch.
pub fn since(text: &str) -> Option<u64> {
    since_then(text.trim(), &ZonedDateTime::now()).map(|at| at.as_millisecond().max(0).cast_unsigned())
}

/// Reads a date or a time of today as in ISO 8601, a span before `now`, or a word for a day of the last week.
fn since_then(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let local = |time: DateTime| time.to_zoned_datetime(now.time_zone().clone()).ok();
    let zoned = match (text.parse(), text.parse::<DateTime>(), text.parse::<Span>()) {
        (Ok(exact), ..) => return Some(exact),
        (_, Ok(time), _) => local(time),
        // ISO 8601 would take `12` for noon, and wants `08:00` for `8:00`.
        _ if text.contains(':') => local(now.date().to_datetime(format!("{text:0>5}").parse::<Time>().ok()?)),
        (.., Ok(span)) => now.checked_sub(span.abs()).ok(),
        _ => local(day_named(text, now.date())?.into()),
    };
    Some(zoned?.timestamp())
}

fn day_named(word: &str, today: Date) -> Option<Date> {
    let mut week = today.series(Span::new().days(-1)).take(7);
    match word.to_lowercase().as_str() {
        "today" => week.next(),
        "yesterday" => week.nth(1),
        weekday => week.find(|date| date.strftime("%A").to_string().eq_ignore_ascii_case(weekday)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_people_write_it() {
        let monday = "2027-01-04T09:30+02:00[+02:00]".parse().unwrap();
        let read = |text| since_then(text, &monday).map(|at| at.strftime("%d %R").to_string());
        for (texts, utc) in [
            (
                &[
                    "2d",
                    "48h",
                    "2 days ago",
                    "-2d",
                    "2027-01-02 09:30",
                    "2027-01-02T07:30:00Z",
                ][..],
                Some("02 07:30"),
            ),
            (&["Saturday", "saturday", "2027-01-02"], Some("01 22:00")),
            (&["yesterday"], Some("02 22:00")),
            (&["90m", "8:00", "08:00:00"], Some("04 06:00")),
            (&["", "-", "12", "sat", "soon", "2027-13-01", "99999999999d"], None),
        ] {
            texts
                .iter()
                .for_each(|text| assert_eq!(read(text).as_deref(), utc, "{text}"));
        }
    }
}
