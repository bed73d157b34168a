//! Pure: corrects the XML that s3s writes. It leaves control characters as they are, and every parser turns a plain
//! carriage return into a line feed. So a client would read the name of another key.

fn is_changed(byte: &u8) -> bool {
    *byte < b' ' && !b"\t\n".contains(byte)
}

/// Writes control characters as references, as Amazon does. None: there are none.
pub(crate) fn with_references(xml: &[u8]) -> Option<Vec<u8>> {
    if !xml.iter().any(is_changed) {
        return None;
    }
    let mut whole = Vec::with_capacity(xml.len());
    for byte in xml {
        match is_changed(byte) {
            true => whole.extend(format!("&#{byte};").bytes()),
            false => whole.push(*byte),
        }
    }
    Some(whole)
}
