//! `target/bench.json` and `published.json`: one flat object with the newest run of each group.
//!
//! Figures are numbers. Each group also has two texts: `hardware_GROUP` describes the host that ran it, and `keys_GROUP` lists its
//! figures, so that its next run can remove those that it does not measure again.

use std::collections::BTreeMap;

use serde_json::Value;

#[derive(Debug, Default)]
pub struct Results(BTreeMap<String, Value>);

impl Results {
    pub fn parse(json: &str) -> serde_json::Result<Results> {
        serde_json::from_str(json).map(Results)
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(&self.0).expect("numbers and names can be written") + "\n"
    }

    /// Puts a run of `group` in the place of its last one, and leaves the other groups alone.
    pub fn replace_group(&mut self, group: &str, hardware: &str, figures: &[(String, f64)]) {
        let list = format!("keys_{group}");
        if let Some(Value::String(old)) = self.0.remove(&list) {
            old.split(' ').for_each(|key| drop(self.0.remove(key)));
        }
        let keys: Vec<&str> = figures.iter().map(|(key, _)| key.as_str()).collect();
        self.0.insert(list, keys.join(" ").into());
        self.0.insert(format!("hardware_{group}"), hardware.into());
        for (key, value) in figures {
            self.0.insert(key.clone(), rounded(*value, 4).into());
        }
    }

    /// Puts the runs that `other` has of `groups` in the place of their last ones.
    pub fn take_groups<'a>(&mut self, other: &Results, groups: impl Iterator<Item = &'a str>) {
        for group in groups {
            let keys = other.0.get(&format!("keys_{group}")).and_then(Value::as_str);
            if let Some((keys, hardware)) = keys.zip(other.hardware(group)) {
                let figures = keys
                    .split(' ')
                    .filter_map(|key| Some((key.to_owned(), other.figure(key)?)));
                self.replace_group(group, hardware, &figures.collect::<Vec<_>>());
            }
        }
    }

    pub fn figure(&self, key: &str) -> Option<f64> {
        self.0.get(key)?.as_f64()
    }

    pub fn hardware(&self, group: &str) -> Option<&str> {
        self.0.get(&format!("hardware_{group}"))?.as_str()
    }
}

/// `value` with so many significant digits.
pub fn rounded(value: f64, significant: i32) -> f64 {
    if value == 0.0 || !value.is_finite() {
        return value;
    }
    let digits = significant - 1 - value.abs().log10().floor() as i32;
    let scale = 10f64.powi(digits.abs()); // exact, unlike its inverse
    if digits < 0 {
        (value / scale).round() * scale
    } else {
        (value * scale).round() / scale
    }
}
