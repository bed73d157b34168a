//! Pure: sizes as Kubernetes writes them, such as 10Gi, 500M and 1e9.

const UNITS: [(&str, u32, u32); 13] = [
    ("Ki", 2, 10),
    ("Mi", 2, 20),
    ("Gi", 2, 30),
    ("Ti", 2, 40),
    ("Pi", 2, 50),
    ("Ei", 2, 60),
    ("k", 10, 3),
    ("M", 10, 6),
    ("G", 10, 9),
    ("T", 10, 12),
    ("P", 10, 15),
    ("E", 10, 18),
    ("", 10, 0),
];

/// Bytes, rounded up. None for anything else, and for what is too large.
pub fn parse(text: &str) -> Option<u64> {
    let (number, base, power) = match text.split_once(['e', 'E']) {
        Some((number, power)) if !power.is_empty() => (number, 10, power.parse().ok()?),
        _ => {
            let (unit, base, power) = UNITS.iter().find(|(unit, ..)| text.ends_with(unit))?;
            (text.strip_suffix(unit)?, *base, *power)
        }
    };
    let factor = u64::from(base).checked_pow(power)?;
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor);
    }
    let bytes = (number.parse::<f64>().ok()? * factor as f64).ceil();
    (0.0..u64::MAX as f64).contains(&bytes).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn sizes_are_read_as_kubernetes_writes_them() {
        for (text, bytes) in [
            ("0", 0),
            ("7", 7),
            ("10Gi", 10 << 30),
            ("500M", 500_000_000),
            ("1.5Ki", 1536),
            ("2e3", 2000),
            ("3E", 3_000_000_000_000_000_000),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in ["", "Gi", "-1", "99Ei", "ten", "1GiB"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
