//! Pure: finds the input on which dav-server 0.11 would panic or overflow its stack. Either would end the gateway.

/// The parser of XML is recursive.
const XML_TAGS_MAX: usize = 1000;

/// Whether XML is safe to parse. Entities could expand to any number of tags, and UTF-16 would hide them.
pub fn is_plain_xml(xml: &[u8]) -> bool {
    let tags = xml.iter().filter(|byte| **byte == b'<').count();
    tags <= XML_TAGS_MAX && !xml.contains(&0) && !xml.windows(8).any(|word| word == b"<!ENTITY")
}

/// Whether a header is safe to parse.
pub fn is_plain_header(name: &str, value: &[u8]) -> bool {
    let has_pairs = |tag: &[u8]| tag.iter().filter(|byte| **byte == b'"').count().is_multiple_of(2);
    match name {
        "if" => closes_brackets(value),
        "if-match" | "if-none-match" | "if-range" => value.split(|byte| *byte == b',').all(has_pairs),
        _ => true,
    }
}

fn closes_brackets(value: &[u8]) -> bool {
    let (mut awaited, mut is_quoted) = (None, false);
    for byte in value {
        match (awaited, *byte) {
            (None, b'<') => awaited = Some(b'>'),
            (None, b'[') => awaited = Some(b']'),
            (Some(_), b'"') => is_quoted = !is_quoted,
            (Some(end), byte) if byte == end && !is_quoted => awaited = None,
            _ => {}
        }
    }
    awaited.is_none()
}
