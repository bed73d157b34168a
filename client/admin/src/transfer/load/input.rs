//! Opens a dump: of Holdfast or JuiceFS, plain or compressed. The first bytes say which it is.

use super::sink::Sink;
use super::{juicefs, lines};
use flate2::bufread::MultiGzDecoder;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const BUFFER_BYTES: usize = 1 << 20;

/// # Errors
/// The file is no dump, or is damaged.
pub fn read(path: &Path, sink: &mut Sink) -> Result<(), ClientError> {
    let input: Box<dyn Read> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(File::open(path).context(path.printable())?),
    };
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let begin = input.fill_buf().context(path.printable())?;
    if begin.starts_with(&ZSTD_MAGIC) {
        let plain = zstd::Decoder::with_buffer(input).context(path.printable())?;
        return read_plain(BufReader::with_capacity(BUFFER_BYTES, plain), sink);
    }
    if begin.starts_with(&GZIP_MAGIC) {
        let mut plain = BufReader::with_capacity(BUFFER_BYTES, MultiGzDecoder::new(input));
        read_plain(&mut plain, sink)?;
        // The checksum comes behind the last line.
        io::copy(&mut plain, &mut io::sink()).context(path.printable())?;
        return Ok(());
    }
    read_plain(input, sink)
}

/// Reads a dump that is not compressed. The first line of our own dump is an object of its own. JuiceFS begins with `{`
/// and a new line, and its names begin with capital letters.
///
/// # Errors
/// The text is no dump, or is damaged.
pub fn read_plain(mut input: impl BufRead, sink: &mut Sink) -> Result<(), ClientError> {
    let begin = input.fill_buf().context("cannot read the dump")?;
    if begin.starts_with(&juicefs::binary::MAGIC) {
        return juicefs::binary::read(input, sink);
    }
    let first_line = begin.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_whole = first_line.len() < begin.len();
    let is_own = match serde_json::from_slice::<serde_json::Value>(first_line) {
        Ok(line) => line["format"].is_u64(),
        Err(_) => !is_whole && matches!(begin, [b'{', b'"', b'a'..=b'z', ..]),
    };
    if is_own { lines::read(input, sink) } else { juicefs::json::read(input, sink) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use std::io::Write;

    #[test]
    fn a_gzipped_dump_with_a_wrong_checksum_is_refused() {
        let dump = "{\"block_size\":65536,\"format\":3,\"prefix\":\"v-01/\",\"whole\":true}\n{\"end\":true}\n";
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(dump.as_bytes()).expect("compresses");
        let mut bytes = encoder.finish().expect("compresses");
        let load = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(file.path(), bytes).expect("writes");
            let (mut sink, _found) = Sink::new(10);
            read(file.path(), &mut sink)
        };
        load(&bytes).expect("a whole dump");

        let checksum_at = bytes.len() - 8;
        bytes[checksum_at] ^= 1;
        let refused = load(&bytes).expect_err("damaged").to_string();
        assert!(refused.contains("checksum"), "{refused}");
    }

    #[test]
    fn an_endless_line_is_refused_with_its_number() {
        let head = "{\"block_size\":65536,\"format\":3,\"prefix\":\"v-01/\"}\n";
        for (begin, number) in
            [(format!("{head}{{\"target\":\""), 2), ("{\"block_size\":5,\"prefix\":\"".to_owned(), 1)]
        {
            let endless = begin.as_bytes().chain(io::repeat(b'a').take(100 << 20));
            let (mut sink, _found) = Sink::new(10);
            let mut input = BufReader::with_capacity(BUFFER_BYTES, endless);
            let refused = read_plain(&mut input, &mut sink).expect_err("refused").to_string();
            assert!(refused.starts_with(&format!("line {number}: it is longer than 1 MiB")), "{refused}");
            assert!(input.into_inner().into_inner().1.limit() > 90 << 20, "it was not read to its end");
        }
    }
}
