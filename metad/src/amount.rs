//! Pure: amounts in the configuration file: a number, or a text with a unit, such as "10G" and "30s".

use holdfast_daemon::text::units;
use serde::de::{Deserializer, Error, Visitor};
use std::fmt;

/// Reads the text of an amount.
struct Amount(fn(&str) -> Result<u64, String>);

impl Visitor<'_> for Amount {
    type Value = Option<u64>;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, or a text with a unit, such as \"10G\" or \"30s\"")
    }
    fn visit_i64<E: Error>(self, number: i64) -> Result<Option<u64>, E> {
        u64::try_from(number).map(Some).map_err(|_| E::custom(format!("{number} is less than 0")))
    }
    fn visit_u64<E: Error>(self, number: u64) -> Result<Option<u64>, E> {
        Ok(Some(number))
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<Option<u64>, E> {
        (self.0)(text).map(Some).map_err(E::custom)
    }
}

pub fn mib<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    input.deserialize_any(Amount(units::mib))
}

pub fn seconds<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    input.deserialize_any(Amount(units::whole_seconds))
}

pub fn ms<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u64>, D::Error> {
    input.deserialize_any(Amount(units::whole_ms))
}
