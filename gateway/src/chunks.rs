//! Pure: bounds the chunks of a body in the encoding aws-chunked, because s3s keeps each chunk in memory until its end.
//! Some clients send a whole object as one chunk. Such a chunk is cut into several, unless it is signed.

use bytes::Bytes;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};

pub(crate) const CHUNK_BYTES_MAX: u64 = 16 << 20;
/// The line before a chunk has its length and its signature.
const LINE_BYTES_MAX: usize = 256;
const LINE_END: &str = "\r\n";

#[derive(Debug, Default)]
pub struct Chunks {
    line: Vec<u8>,
    /// Bytes that pass as they are.
    passing: u64,
    /// Bytes of the client's chunk behind those.
    behind: u64,
    /// The body for s3s.
    pub ready: VecDeque<Bytes>,
}

impl Chunks {
    /// Takes the next bytes of the client.
    ///
    /// # Errors
    /// They are no chunks, or a signed chunk is too long.
    pub fn take(&mut self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.passing > 0 {
                let len = self.passing.min(bytes.len() as u64);
                self.passing -= len;
                self.ready.push_back(bytes.split_to(len as usize));
            } else if self.behind > 0 {
                self.begin(LINE_END, self.behind);
            } else {
                self.line.extend_from_slice(&bytes.split_to(1));
                if self.line.ends_with(b"\n") || self.line.len() > LINE_BYTES_MAX {
                    self.take_line()?;
                }
            }
        }
        Ok(())
    }

    fn take_line(&mut self) -> io::Result<()> {
        let wrong = |why| io::Error::new(ErrorKind::InvalidData, why);
        let line = String::from_utf8(std::mem::take(&mut self.line)).unwrap_or_default();
        let digits = line.strip_suffix(LINE_END).and_then(|text| text.split(';').next());
        let len = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        self.passing = match len.ok_or_else(|| wrong("a chunk does not begin with its length"))? {
            // s3s bounds the headers behind the last chunk.
            0 => u64::MAX,
            len @ ..=CHUNK_BYTES_MAX => len + LINE_END.len() as u64,
            _ if line.contains(';') => return Err(wrong("a signed chunk may have 16 MiB at most")),
            len => {
                self.begin("", len);
                return Ok(());
            }
        };
        self.ready.push_back(line.into());
        Ok(())
    }

    /// Begins a chunk with the first of `len` bytes. The client's line end closes the last one.
    fn begin(&mut self, before: &str, len: u64) {
        let part = len.min(CHUNK_BYTES_MAX);
        self.behind = len - part;
        self.passing = part + if self.behind == 0 { LINE_END.len() as u64 } else { 0 };
        self.ready.push_back(format!("{before}{part:x}{LINE_END}").into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_chunk_is_cut_unless_it_is_signed() {
        let (whole, end) = ("x".repeat(CHUNK_BYTES_MAX as usize), "0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n");
        let sent = Bytes::from(format!("1\r\n\n\r\n2000003\r\n{whole}{whole}abc\r\n{end}"));
        let wanted = format!("1\r\n\n\r\n1000000\r\n{whole}\r\n1000000\r\n{whole}\r\n3\r\nabc\r\n{end}");
        for cut in [0, 8, 15 + whole.len(), sent.len() - end.len() - 1] {
            let mut chunks = Chunks::default();
            chunks.take(sent.slice(..cut)).and_then(|()| chunks.take(sent.slice(cut..))).expect("are chunks");
            assert!(Vec::from(chunks.ready).concat() == wanted.as_bytes(), "cut at {cut}");
        }
        assert!(Chunks::default().take("1000001;chunk-signature=0\r\n".into()).is_err());
    }
}
