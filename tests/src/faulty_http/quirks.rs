//! Quirks: lasting ways in which real servers differ from tidy ones. Each is a switch of the proxy. A fault hits some
//! requests, and a quirk shapes all of them.
//!
//! A new quirk is a variant, and an arm in `request` or `reply`. If clients must not notice it, it joins `HARMLESS`.

use super::{Fault, Message};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// What `ShortRanges` sends at most, bytes.
const SHORT_RANGE_BYTES: usize = 50_000;

/// A quirk that changes a request breaks its signature, so it needs a server that wants none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quirk {
    /// Objects have a file name and metadata that are not ASCII.
    LettersInHeaders,
    /// ETags are weak, so If-Match never matches (Tomcat).
    WeakEtags,
    /// Last-Modified has the obsolete format of asctime.
    OldDates,
    /// Replies to GET come in chunks, without Content-Length.
    Chunked,
    /// Replies to HEAD have no Content-Length.
    HeadWithoutLength,
    /// The reply to a range is the whole object.
    IgnoresRanges,
    /// The reply to a range has only its beginning.
    ShortRanges,
    /// Content-Range does not say the size of the object.
    RangesWithoutSize,
    /// A missing object is 410 Gone.
    Gone,
    /// WebDAV lists the properties that an entry lacks in a group of their own (Nextcloud).
    MissingProperties,
    /// Objects named *.gz have gzip encoding. Unless a request accepts that, they come unpacked and whole (Google).
    UnpacksGzip,
    /// The bucket is in eu-west-1, and other requests are redirected without a Location (Amazon).
    OtherRegion,
    /// A PUT replaces an object in spite of If-None-Match.
    IgnoresConditions,
    /// A PUT with If-None-Match is not implemented.
    RefusesConditions,
}

impl Quirk {
    /// Volumes, imports and exports work with any choice of these.
    pub const HARMLESS: &[Quirk] = &[
        Quirk::LettersInHeaders,
        Quirk::WeakEtags,
        Quirk::OldDates,
        Quirk::Chunked,
        Quirk::HeadWithoutLength,
        Quirk::IgnoresRanges,
        Quirk::ShortRanges,
        Quirk::RangesWithoutSize,
        Quirk::Gone,
        Quirk::MissingProperties,
        Quirk::UnpacksGzip,
    ];

    /// About half of the harmless quirks. Seed 0 has all.
    pub fn draw(seed: u64) -> Vec<Quirk> {
        let mut dice = StdRng::seed_from_u64(seed);
        Quirk::HARMLESS.iter().copied().filter(|_| seed == 0 || dice.random_bool(0.5)).collect()
    }

    /// Changes a request for the server, or answers in its place.
    pub(super) fn request(self, request: &mut Message) -> Option<Fault> {
        match self {
            Quirk::WeakEtags if request.header("if-match").is_some() => return Some(Fault::Status(412)),
            Quirk::IgnoresConditions => request.without("if-none-match"),
            Quirk::RefusesConditions if request.header("if-none-match").is_some() => {
                return Some(Fault::Says(501, "<Error><Code>NotImplemented</Code></Error>"));
            }
            Quirk::IgnoresRanges => request.without("range"),
            Quirk::UnpacksGzip if is_unpacked(request) => request.without("range"),
            Quirk::OtherRegion if !request.head.contains("/eu-west-1/s3/") => return Some(Fault::Moved("eu-west-1")),
            _ => {}
        }
        None
    }

    /// Changes the server's reply. Quirks apply in the order of their variants.
    pub(super) fn reply(self, request: &Message, reply: &mut Message) {
        let (method, status) = (request.word(0), reply.word(1).to_owned());
        let is_object = matches!(method, "GET" | "HEAD") && status.starts_with('2') && !request.word(1).contains('?');
        match self {
            Quirk::Gone if status == "404" && matches!(method, "GET" | "HEAD" | "DELETE") => {
                reply.head = reply.head.replacen(" 404", " 410", 1);
            }
            Quirk::MissingProperties if status == "207" => missing_properties(reply),
            _ if !is_object => {}
            Quirk::LettersInHeaders => {
                reply.set("content-disposition", "attachment; filename=\"Résumé.pdf\"");
                reply.set("x-amz-meta-name", "Résumé");
            }
            Quirk::WeakEtags => reply.change("etag", |etag| format!("W/{}", etag.trim_start_matches("W/"))),
            Quirk::OldDates => reply.change("last-modified", asctime),
            Quirk::Chunked if method == "GET" => reply.set("transfer-encoding", "chunked"),
            Quirk::HeadWithoutLength if method == "HEAD" => reply.without("content-length"),
            Quirk::ShortRanges if status == "206" && reply.body.len() > SHORT_RANGE_BYTES => shorten(reply),
            Quirk::RangesWithoutSize if request.header("range") != Some("bytes=0-0") => {
                reply.change("content-range", |range| format!("{}/*", range.split('/').next().unwrap_or_default()));
            }
            Quirk::UnpacksGzip if request.word(1).ends_with(".gz") => as_gzip(request, reply),
            _ => {}
        }
    }
}

fn is_unpacked(request: &Message) -> bool {
    request.word(1).ends_with(".gz") && !request.header("accept-encoding").is_some_and(|known| known.contains("gzip"))
}

fn as_gzip(request: &Message, reply: &mut Message) {
    reply.set("x-goog-stored-content-encoding", "gzip");
    if !is_unpacked(request) {
        return reply.set("content-encoding", "gzip");
    }
    reply.without("content-length");
    if request.word(0) == "GET" {
        reply.set("transfer-encoding", "chunked");
        reply.body = b"unpacked ".repeat(reply.body.len());
    }
}

/// "Mon, 05 Jan 2026 10:00:00 GMT" becomes "Mon Jan  5 10:00:00 2026".
fn asctime(date: &str) -> String {
    let [weekday, day, month, year, time, _] = date.split(' ').collect::<Vec<_>>()[..] else { return date.into() };
    format!("{} {month} {:>2} {time} {year}", weekday.trim_end_matches(','), day.trim_start_matches('0'))
}

fn shorten(reply: &mut Message) {
    reply.body.truncate(SHORT_RANGE_BYTES);
    reply.change("content-length", |_| SHORT_RANGE_BYTES.to_string());
    reply.change("content-range", |range| {
        let parts: Vec<&str> = range.split([' ', '-', '/']).collect();
        let first: usize = parts[1].parse().expect("the first byte");
        format!("bytes {first}-{}/{}", first + SHORT_RANGE_BYTES - 1, parts[3])
    });
}

fn missing_properties(reply: &mut Message) {
    let text = String::from_utf8_lossy(&reply.body).into_owned();
    let Some((before, _)) = text.split_once("multistatus") else { return };
    let dav = before.rsplit('<').next().unwrap_or_default();
    let group = format!(
        "<{dav}propstat><{dav}prop><{dav}getcontentlanguage/></{dav}prop>\
         <{dav}status>HTTP/1.1 404 Not Found</{dav}status></{dav}propstat></{dav}response>"
    );
    reply.body = text.replace(&format!("</{dav}response>"), &group).into_bytes();
    reply.set("content-length", &reply.body.len().to_string());
}
