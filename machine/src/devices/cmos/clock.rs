//! Seconds since 1970 as the clock's registers show them, and back (days: proleptic Gregorian calendar).

/// Registers 0, 2, 4, 6, 7, 8, 9 and the century: seconds, minutes, hours, day of the week (Sunday is 1), day, month, year.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Moment {
    /// In this order; binary, hours from 0 to 23.
    pub fields: [u8; 8],
}

const DAY_SECONDS: i64 = 86_400;
/// The first and the last moment that four digits of a year can say, from 1970 on.
const SECONDS: std::ops::RangeInclusive<i64> = 0..=253_402_300_799;

impl Moment {
    /// The moment `seconds` after 1970 began. Later than the year 9999 it begins anew.
    pub(super) fn new(seconds: i64) -> Self {
        let seconds = seconds.rem_euclid(SECONDS.end() + 1);
        let (days, second) = (seconds / DAY_SECONDS, seconds % DAY_SECONDS);
        let mut year = 1970 + days / 366;
        while days_before(year + 1) <= days {
            year += 1;
        }
        let mut rest = days - days_before(year);
        let mut month = 1;
        while rest >= month_days(year, month) {
            rest -= month_days(year, month);
            month += 1;
        }
        let fields = [
            second % 60,
            second / 60 % 60,
            second / 3600,
            (days + 4) % 7 + 1, // 1970 began on a Thursday
            rest + 1,
            month,
            year % 100,
            year / 100,
        ];
        Moment {
            fields: fields.map(|field| field as u8),
        }
    }

    /// Seconds since 1970 began. What is too much in a field goes into the next, as in `mktime`.
    pub(super) fn seconds(&self) -> i64 {
        let [second, minute, hour, _, day, month, year, century] = self.fields.map(i64::from);
        let year = century * 100 + year + (month - 1).div_euclid(12);
        let month = (month - 1).rem_euclid(12) + 1;
        let before: i64 = (1..month).map(|month| month_days(year, month)).sum();
        let days = days_before(year) + before + day - 1;
        (days * DAY_SECONDS + hour * 3600 + minute * 60 + second).clamp(*SECONDS.start(), *SECONDS.end())
    }
}

fn is_leap(year: i64) -> bool {
    year % 4 == 0 && year % 100 != 0 || year % 400 == 0
}

/// Days from 1970 until the year begins.
fn days_before(year: i64) -> i64 {
    let last = year - 1;
    365 * (year - 1970) + (last.div_euclid(4) - last.div_euclid(100) + last.div_euclid(400)) - 477
}

fn month_days(year: i64, month: i64) -> i64 {
    match month {
        2 => 28 + i64::from(is_leap(year)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}
