//! Opens a dump: of Holdfast or JuiceFS, plain or compressed. The first bytes say which it is.

use super::sink::Sink;
use super::{juicefs, lines};
use holdfast_common::error::{ClientError, Context};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Command, Stdio};

const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
const BUFFER_BYTES: usize = 1 << 20;

/// # Errors
/// The file is no dump, or is damaged.
pub fn read(path: &Path, sink: &mut Sink) -> Result<(), ClientError> {
    let input: Box<dyn Read + Send> = match path.to_str() {
        Some("-") => Box::new(io::stdin()),
        _ => Box::new(File::open(path).context(path.display())?),
    };
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    let begin = input.fill_buf().context(path.display())?;
    if begin.starts_with(&ZSTD_MAGIC) {
        let plain = zstd::Decoder::with_buffer(input).context(path.display())?;
        return read_plain(BufReader::with_capacity(BUFFER_BYTES, plain), sink);
    }
    if begin.starts_with(&GZIP_MAGIC) {
        return gunzip(input, sink).context(path.display())?;
    }
    read_plain(input, sink)
}

/// Every Linux has gzip(1), and so few dumps need it that a library would be too much.
fn gunzip(mut input: impl Read + Send, sink: &mut Sink) -> io::Result<Result<(), ClientError>> {
    let mut gzip = Command::new("gzip").arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (to_gzip, plain) = (gzip.stdin.take(), gzip.stdout.take());
    let (Some(mut to_gzip), Some(plain)) = (to_gzip, plain) else { return Err(io::ErrorKind::BrokenPipe.into()) };
    std::thread::scope(|scope| {
        // Ends early if gzip does, which says why.
        scope.spawn(move || io::copy(&mut input, &mut to_gzip));
        let done = read_plain(BufReader::with_capacity(BUFFER_BYTES, plain), sink);
        let status = gzip.wait()?;
        match status.success() || done.is_err() {
            true => Ok(done),
            false => Err(io::Error::other(format!("gzip failed ({status}): the file is damaged"))),
        }
    })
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
