//! Messages of HTTP/1.1 as bytes on a socket, so that the proxy can also send wrong ones.

use std::io::{Read, Write};
use std::net::TcpStream;

/// A request or a reply. `head` holds the first line and the headers.
pub struct Message {
    pub head: String,
    pub body: Vec<u8>,
}

impl Message {
    /// A word of the first line: the method and the target of a request, or at 1 the status of a reply.
    pub fn word(&self, at: usize) -> &str {
        self.head.split_whitespace().nth(at).unwrap_or_default()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let mut lines = self.head.lines().skip(1).filter_map(|line| line.split_once(':'));
        lines.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    pub fn without(&mut self, name: &str) {
        let is_other = |line: &&str| !line.split(':').next().is_some_and(|known| known.eq_ignore_ascii_case(name));
        self.head = self.head.lines().filter(is_other).map(|line| format!("{line}\r\n")).collect();
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.without(name);
        self.head.push_str(&format!("{name}: {value}\r\n"));
    }

    /// Changes a header, if it is there.
    pub fn change(&mut self, name: &str, change: impl FnOnce(&str) -> String) {
        if let Some(value) = self.header(name).map(change) {
            self.set(name, &value);
        }
    }

    /// Puts the body into chunks, if the headers say so.
    pub fn frame(&mut self) {
        if self.header("transfer-encoding") == Some("chunked") {
            self.without("content-length");
            let chunk = |bytes: &[u8]| [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat();
            self.body = self.body.chunks(30_000).chain([&b""[..]]).map(chunk).collect::<Vec<_>>().concat();
        }
    }

    /// Replaces the body, and sets Content-Length to fit.
    pub fn with_body(mut self, body: Vec<u8>) -> Message {
        self.without("transfer-encoding");
        self.set("content-length", &body.len().to_string());
        Message { body, ..self }
    }

    pub fn send(&self, to: &mut TcpStream, body: &[u8]) -> std::io::Result<()> {
        to.write_all(format!("{}\r\n", self.head).as_bytes())?;
        to.write_all(body)
    }
}

/// Reads a message. With `to_the_end`, reads until the connection closes, whatever length the headers give.
pub fn receive(from: &mut TcpStream, to_the_end: bool) -> Option<Message> {
    let mut bytes = Vec::new();
    let mut buffer = [0; 65_536];
    let head_len = loop {
        if let Some(at) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            break at + 2;
        }
        match from.read(&mut buffer).ok()? {
            0 => return None,
            count => bytes.extend_from_slice(&buffer[..count]),
        }
    };
    let body = bytes.split_off(head_len + 2);
    bytes.truncate(head_len);
    let mut message = Message { head: String::from_utf8_lossy(&bytes).into_owned(), body };
    let length = message.header("content-length").and_then(|text| text.parse().ok());
    let wanted = if to_the_end { usize::MAX } else { length.unwrap_or(0) };
    while message.body.len() < wanted {
        match from.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(count) => message.body.extend_from_slice(&buffer[..count]),
        }
    }
    if to_the_end && message.header("transfer-encoding").is_some_and(|coding| coding.contains("chunked")) {
        let body = unchunk(&message.body)?;
        message = message.with_body(body);
    }
    Some(message)
}

fn unchunk(mut coded: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let line = coded.windows(2).position(|two| two == b"\r\n")?;
        let size = std::str::from_utf8(&coded[..line]).ok()?.split(';').next()?.trim();
        let size = usize::from_str_radix(size, 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.extend_from_slice(coded.get(line + 2..line + 2 + size)?);
        coded = coded.get(line + 2 + size + 2..)?;
    }
}
