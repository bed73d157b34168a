//! Pure: Base64 (RFC 4648 section 4).

use ::base64::prelude::{BASE64_STANDARD, Engine};

pub fn encode(input: &[u8]) -> String {
    BASE64_STANDARD.encode(input)
}

/// None if the text is not Base64.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_STANDARD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    #[test]
    fn base64_pads_as_the_rfc_says() {
        for (plain, coded) in [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("foobar", "Zm9vYmFy")] {
            assert_eq!(super::encode(plain.as_bytes()), coded);
            assert_eq!(super::decode(coded).as_deref(), Some(plain.as_bytes()));
        }
        for wrong in ["Zg=", "Z===", "Zg!=", "Z"] {
            assert_eq!(super::decode(wrong), None, "{wrong}");
        }
    }
}
