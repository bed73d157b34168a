//! Pure: sizes as Kubernetes writes them, such as 10Gi, 500M and 1e9.

/// Each is 1024 times the one before.
const BINARY_SUFFIXES: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
/// With their powers of ten. The API server writes 1.2Gi as 1288490188800m.
const DECIMAL_SUFFIXES: [(&str, i32); 10] =
    [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];

/// Bytes, rounded up. None for anything else, and for what is negative or too large.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let suffix = text.trim_start_matches(|one: char| one.is_ascii_digit() || one == '.');
    let number = text.strip_suffix(suffix)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let (factor, exponent) = scale(suffix)?;
    let mantissa = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?;
    let exponent = exponent.checked_sub(fraction.len().try_into().ok()?)?;
    let power = 10_u128.saturating_pow(exponent.unsigned_abs());
    let bytes = if exponent < 0 { mantissa.div_ceil(power) } else { mantissa.checked_mul(power)? };
    bytes.try_into().ok()
}

/// The binary factor and the decimal exponent of a suffix.
fn scale(suffix: &str) -> Option<(u128, i32)> {
    if let Some(index) = BINARY_SUFFIXES.iter().position(|known| *known == suffix) {
        return Some((1024 << (10 * index), 0));
    }
    match DECIMAL_SUFFIXES.iter().find(|(known, _)| *known == suffix) {
        Some((_, exponent)) => Some((1, *exponent)),
        None => Some((1, suffix.strip_prefix(['e', 'E'])?.parse().ok()?)),
    }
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
            ("1.2Gi", 1_288_490_189),
            ("1288490188800m", 1_288_490_189),
            ("1Ei", 1 << 60),
            ("+.5k", 500),
            ("1.1k", 1100),
            ("5.", 5),
            ("1500000u", 2),
            ("1n", 1),
            ("25E-1", 3),
            ("1e+2", 100),
            ("1e-99", 1),
            ("2e3", 2000),
            ("3E", 3_000_000_000_000_000_000),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in ["", "Gi", "-1", "99Ei", "ten", "1GiB", ".", "1.2.3", "1e", "1e99"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn each_short_sequence_of_tokens_is_refused_or_means_the_same_with_a_leading_zero() {
        let tokens = ["", "0", "7", "2147483648", "99999999999999999999", ".", "-", "e", "E", "Ei", "m", "é"];
        for number in 0..tokens.len().pow(5) {
            let text: String = (0..5).map(|place| tokens[number / tokens.len().pow(place) % tokens.len()]).collect();
            if let Some(bytes) = parse(&text) {
                assert_eq!(parse(&format!("0{text}")), Some(bytes), "{text}");
            }
        }
    }
}
