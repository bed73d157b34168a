//! Pure: the text form of an invitation: base64 with a CRC-32C, in short lines between two markers. Only letters,
//! digits, + and / count, so it survives wrapping, quoting and any text around it.

use holdfast_blocks::codec::base64;
use holdfast_blocks::codec::sums::crc32c;

const LABEL: &str = "HOLDFAST INVITATION";
const BEGIN: &str = "BEGINHOLDFASTINVITATION";
const END: &str = "ENDHOLDFASTINVITATION";
/// Gives lines of 64 letters.
const LINE_BYTES: usize = 48;

/// A block of PEM.
pub(super) fn block(label: &str, bytes: &[u8]) -> String {
    let lines: Vec<String> = bytes.chunks(LINE_BYTES).map(base64::encode).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", lines.join("\n"))
}

pub fn encode(contents: &[u8]) -> String {
    block(LABEL, &[contents, &crc32c(contents).to_be_bytes()].concat())
}

/// # Errors
/// The cause, without any part of the text.
pub fn decode(text: &str) -> Result<Vec<u8>, &'static str> {
    let letters: String =
        text.chars().filter(|letter| letter.is_ascii_alphanumeric() || "+/".contains(*letter)).collect();
    let mut blocks = letters.split(BEGIN).skip(1).map(|rest| rest.split_once(END).map(|(block, _)| block));
    let first = blocks.next().ok_or("it has no line BEGIN HOLDFAST INVITATION")?;
    if blocks.any(|other| other != first) {
        return Err("it has several invitations");
    }
    let block = first.ok_or("it is cut off before the line END HOLDFAST INVITATION")?;
    let padding = "=".repeat(block.len().next_multiple_of(4) - block.len());
    let bytes = base64::decode(&format!("{block}{padding}")).unwrap_or_default();
    match bytes.split_last_chunk() {
        Some((contents, sum)) if crc32c(contents) == u32::from_be_bytes(*sum) => Ok(contents.to_vec()),
        _ => Err("it is damaged: its checksum does not match"),
    }
}
