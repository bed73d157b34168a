//! An S3 server for benchmarks that behaves like a distant store, and costs almost no processor time: each request
//! waits before its answer, and each transfer has a limited speed. Objects are files, which the kernel sends by itself.
//! It checks no signature and syncs nothing. `GET /_counts` tells the reads and their bytes since the last such call.
//! A bucket named `many-N` lists N objects in pages, whether they exist or not. The first has the ETag that reads give.
//! In `many-N` with a file `changed`, ten others have a new ETag.
//!
//!     far_store ADDRESS DIRECTORY DELAY_MS MB_A_SECOND [MB_A_SECOND_OF_ALL_READS [OF_ALL_WRITES]]

use holdfast_tests::files::files_below;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

const BUFFER_BYTES: usize = 256 << 10;
const READS: usize = 0;
const WRITES: usize = 1;
const PAGE_OBJECTS: u64 = 1000;
const OBJECT_HEADERS: &str = "etag: \"0\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";

struct Store {
    directory: PathBuf,
    delay: Duration,
    bytes_a_second: f64,
    /// The bytes a second of a line that all reads share, and until when it is busy. Then the same for writes.
    lines: Vec<(f64, Mutex<Instant>)>,
    gets: AtomicU64,
    get_bytes: AtomicU64,
    puts: AtomicU64,
}

struct Request {
    method: String,
    /// The bucket, and the key behind it.
    path: String,
    query: HashMap<String, String>,
    headers: HashMap<String, String>,
}

fn main() -> io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [address, directory, delay_ms, speed, lines @ ..] = &arguments[..] else {
        return Err(io::Error::other(
            "usage: far_store ADDRESS DIRECTORY DELAY_MS MB_A_SECOND [MB_A_SECOND_OF_ALL_READS [OF_ALL_WRITES]]",
        ));
    };
    let delay = Duration::from_millis(delay_ms.parse().map_err(io::Error::other)?);
    let bytes_a_second = speed.parse::<f64>().map_err(io::Error::other)? * 1e6;
    let line = |speed: &String| speed.parse::<f64>().map(|speed| (speed * 1e6, Mutex::new(Instant::now())));
    let lines = lines.iter().map(line).collect::<Result<_, _>>().map_err(io::Error::other)?;
    let (gets, get_bytes, puts) = Default::default();
    let store = &Store { directory: directory.into(), delay, bytes_a_second, lines, gets, get_bytes, puts };
    fs::create_dir_all(directory)?;
    std::thread::scope(|threads| {
        for connection in TcpListener::bind(address)?.incoming().flatten() {
            threads.spawn(move || store.serve(&connection));
        }
        Ok(())
    })
}

impl Request {
    fn read(from: &mut impl BufRead) -> Option<Request> {
        let mut lines = from.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let first = lines.next()?;
        let mut words = first.split(' ');
        let (method, target) = (words.next()?.to_owned(), words.next()?.replace("%2F", "/"));
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let pair =
            |text: &str, mark| text.split_once(mark).map(|(name, value)| (name.to_lowercase(), value.trim().into()));
        let query = query.split('&').filter_map(|text| pair(text, '=')).collect();
        let headers = lines.filter_map(|line| pair(&line, ':')).collect();
        (!path.contains("..")).then(|| Request { method, path: path.trim_matches('/').to_owned(), query, headers })
    }

    fn range(&self, size: u64) -> Option<(u64, u64)> {
        let (first, last) = self.headers.get("range")?.strip_prefix("bytes=")?.split_once('-')?;
        let end = last.parse().map_or(size, |last: u64| size.min(last + 1));
        Some((end.min(first.parse().ok()?), end))
    }
}

impl Store {
    fn serve(&self, mut to: &TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;
        let mut from = BufReader::with_capacity(BUFFER_BYTES, to);
        while let Some(request) = Request::read(&mut from) {
            if request.headers.contains_key("expect") {
                to.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
            }
            let len = request.headers.get("content-length").and_then(|len| len.parse().ok()).unwrap_or(0);
            let (path, mut body) = (self.directory.join(&request.path), (&mut from).take(len));
            match (request.method.as_str(), request.path.contains('/')) {
                ("GET", false) if request.path == "_counts" => {
                    let [gets, bytes] = [&self.gets, &self.get_bytes].map(|count| count.swap(0, Relaxed));
                    answer(to, "200 OK", &format!("{{\"gets\": {gets}, \"bytes\": {bytes}}}"))?;
                }
                ("GET" | "HEAD", true) => self.get(to, &request, &path)?,
                ("PUT", true) => self.put(to, &request, &mut body, &path)?,
                (method, _) => {
                    let text = io::read_to_string(body)?;
                    self.wait(0);
                    answer(to, "200 OK", &other(method, &request, &path, &text))?;
                }
            }
        }
        Ok(())
    }

    fn wait(&self, bytes: u64) {
        std::thread::sleep(self.delay + Duration::from_secs_f64(bytes as f64 / self.bytes_a_second));
    }

    /// Waits for the line. Returns how many of these bytes may be sent.
    fn take_turn(&self, line: usize, bytes: u64) -> u64 {
        let Some((bytes_a_second, busy_until)) = self.lines.get(line) else { return bytes };
        let (bytes, mut until) = (bytes.min(BUFFER_BYTES as u64), busy_until.lock());
        *until = Instant::now().max(*until) + Duration::from_secs_f64(bytes as f64 / bytes_a_second);
        let due = *until;
        drop(until);
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        bytes
    }

    fn get(&self, mut to: &TcpStream, request: &Request, path: &Path) -> io::Result<()> {
        let (file, is_get) = (File::open(path), request.method == "GET");
        let Some(file) = file.ok().filter(|_| path.is_file()) else {
            self.wait(0);
            return answer(to, "404 Not Found", if is_get { "<Error><Code>NoSuchKey</Code></Error>" } else { "" });
        };
        let size = file.metadata()?.len();
        let (status, (start, end)) = match request.range(size) {
            Some((start, end)) => {
                (format!("206 Partial Content\r\ncontent-range: bytes {start}-{}/{size}", end.max(1) - 1), (start, end))
            }
            None => ("200 OK".to_owned(), (0, size)),
        };
        let sent = if is_get { end - start } else { 0 };
        self.gets.fetch_add(is_get.into(), Relaxed);
        self.get_bytes.fetch_add(sent, Relaxed);
        self.wait(sent);
        to.write_all(
            format!("HTTP/1.1 {status}\r\n{OBJECT_HEADERS}content-length: {}\r\n\r\n", end - start).as_bytes(),
        )?;
        let mut at = start as libc::off_t;
        while let left @ 1.. = start + sent - at as u64 {
            let len = self.take_turn(READS, left);
            // SAFETY: both descriptors are open, and the pointer is to a number of this function.
            if unsafe { libc::sendfile(to.as_raw_fd(), file.as_raw_fd(), &raw mut at, len as usize) } <= 0 {
                return Err(io::Error::last_os_error());
            }
        }
        Ok(())
    }

    fn put(&self, to: &TcpStream, request: &Request, body: &mut io::Take<impl BufRead>, path: &Path) -> io::Result<()> {
        let (len, beside) = (body.limit(), self.directory.join(format!(".put-{}", self.puts.fetch_add(1, Relaxed))));
        let mut file = File::create(&beside)?;
        while let piece @ [_, ..] = body.fill_buf()? {
            let taken = file.write(piece)?;
            body.consume(taken);
            self.take_turn(WRITES, taken as u64);
        }
        if body.limit() > 0 {
            return fs::remove_file(beside);
        }
        self.wait(len);
        fs::create_dir_all(path.parent().unwrap_or(path))?;
        if request.headers.contains_key("if-none-match") && path.exists() {
            fs::remove_file(beside)?;
            return answer(to, "412 Precondition Failed", "<Error><Code>PreconditionFailed</Code></Error>");
        }
        fs::rename(beside, path)?;
        answer(to, "200 OK", "")
    }
}

/// Lists a bucket in one page, or deletes. Returns the answer.
fn other(method: &str, request: &Request, path: &Path, body: &str) -> String {
    match method {
        "GET" if let Some(Ok(count)) = request.path.strip_prefix("many-").map(str::parse) => {
            let first = request.query.get("continuation-token").and_then(|token| token.parse().ok()).unwrap_or(0);
            page_of_many(first, count, path.join("changed").exists())
        }
        "GET" => {
            let prefix = request.query.get("prefix").map_or("", String::as_str);
            let entry = |file: &PathBuf| {
                let key = file.strip_prefix(path).ok()?.to_str().filter(|key| key.starts_with(prefix))?;
                let (size, time) = (file.metadata().ok()?.len(), "<LastModified>2026-01-01T00:00:00Z</LastModified>");
                Some(format!("<Contents><Key>{key}</Key><Size>{size}</Size><ETag>0</ETag>{time}</Contents>"))
            };
            let files = if path.exists() { files_below(path) } else { Vec::new() };
            let entries: String = files.iter().filter_map(entry).collect();
            format!("<ListBucketResult><IsTruncated>false</IsTruncated>{entries}</ListBucketResult>")
        }
        "POST" => {
            let keys = body.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once("</Key>")?.0));
            let delete = |key: &str| {
                let _ = fs::remove_file(path.join(key.trim_start_matches('/')));
                format!("<Deleted><Key>{key}</Key></Deleted>")
            };
            format!(
                "<DeleteResult>{}</DeleteResult>",
                keys.filter(|key| !key.contains("..")).map(delete).collect::<String>()
            )
        }
        "DELETE" => fs::remove_file(path).map(|()| String::new()).unwrap_or_default(),
        _ => String::new(),
    }
}

fn page_of_many(first: u64, count: u64, has_changed: bool) -> String {
    let end = count.min(first + PAGE_OBJECTS);
    let entry = |number: u64| {
        let version = u8::from(has_changed && (number + 1).is_multiple_of(count.div_ceil(10)));
        let etag = if number == 0 { "0".to_owned() } else { format!("{version}{number:031x}") };
        format!(
            "<Contents><Key>pictures/{:06}/{number:09}.jpg</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified>\
             <ETag>&quot;{etag}&quot;</ETag><Size>112640</Size><StorageClass>STANDARD</StorageClass></Contents>",
            number / 500
        )
    };
    let next =
        if end < count { format!("<NextContinuationToken>{end}</NextContinuationToken>") } else { String::new() };
    format!("<ListBucketResult>{}{next}</ListBucketResult>", (first..end).map(entry).collect::<String>())
}

fn answer(mut to: &TcpStream, status: &str, body: &str) -> io::Result<()> {
    to.write_all(
        format!("HTTP/1.1 {status}\r\n{OBJECT_HEADERS}content-length: {}\r\n\r\n{body}", body.len()).as_bytes(),
    )
}
