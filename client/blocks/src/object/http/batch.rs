//! Pure: the body of a request that deletes many objects, and its reply. The status of the reply is a success even if
//! no object was deleted.

use super::classify::Intent;
use super::reply::Reply;
use super::xml;
use crate::object::{Cause, ObjectError};
use object_store::HeaderMap;
use object_store::client::HttpRequest;
use object_store::path::Path;
use quick_xml::escape::partial_escape;

/// How a reply names an object of its request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Item {
    Path(String),
    Position(usize),
    /// Any object may be meant.
    Unknown,
}

/// The objects of a batch that are left.
#[derive(Debug)]
pub struct Undeleted {
    pub items: Vec<Item>,
    /// That of the first one, unless another one was throttled.
    pub error: ObjectError,
}

/// A failure of the whole request.
impl From<ObjectError> for Undeleted {
    fn from(error: ObjectError) -> Undeleted {
        Undeleted { items: vec![Item::Unknown], error }
    }
}

/// The body of S3's DeleteObjects.
pub(crate) fn for_s3(paths: &[Path]) -> String {
    let object = |path: &Path| format!("<Object><Key>{}</Key></Object>", partial_escape(path.as_ref()));
    let objects = paths.iter().map(object).collect::<Vec<_>>().concat();
    format!(r#"<Delete xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{objects}</Delete>"#)
}

/// The body of Azure's Blob Batch, which has a signed request for each object.
pub(crate) fn for_azure(deletes: &[HttpRequest], boundary: &str) -> String {
    let mut body = String::new();
    for (position, delete) in deletes.iter().enumerate() {
        let target = delete.uri().path_and_query().map_or("/", |target| target.as_str());
        body += &format!("--{boundary}\r\nContent-Type: application/http\r\nContent-Transfer-Encoding: binary\r\n");
        body += &format!("Content-ID: {position}\r\n\r\nDELETE {target} HTTP/1.1\r\n");
        for (name, value) in delete.headers() {
            body += &format!("{}: {}\r\n", capitalised(name.as_str()), value.to_str().unwrap_or_default());
        }
        body += "\r\n\r\n";
    }
    body + &format!("--{boundary}--\r\n")
}

/// Azure minds the case of header names inside a batch.
fn capitalised(name: &str) -> String {
    let mut text = name.to_owned();
    for start in std::iter::once(0).chain(name.match_indices('-').map(|(at, _)| at + 1)) {
        if let Some(letter) = text.get_mut(start..=start) {
            letter.make_ascii_uppercase();
        }
    }
    text
}

fn undeleted(failures: impl Iterator<Item = (Item, Reply)>) -> Option<Undeleted> {
    let mut items = Vec::new();
    let mut failure = None;
    for (item, reply) in failures.filter(|(_, reply)| reply.cause() != Cause::Missing) {
        items.push(item);
        if failure.is_none() || reply.cause() == Cause::Throttled {
            failure = Some(reply.error());
        }
    }
    Some(Undeleted { items, error: failure? })
}

/// Reads S3's `DeleteResult`. None: all objects are gone.
pub fn of_s3(body: &str) -> Option<Undeleted> {
    let document = xml::parse(body);
    let Some(result) = document.top.children("DeleteResult").next().filter(|_| document.is_whole) else {
        return Some(Reply { intent: Intent::Bucket, body: body.to_owned(), ..Reply::default() }.error().into());
    };
    undeleted(result.children("Error").map(|entry| {
        let item = entry.find("Key").map_or(Item::Unknown, |key| Item::Path(key.text.clone()));
        let quote = |name| Some(format!("<{name}>{}</{name}>", partial_escape(entry.value(name)?)));
        let body = ["Key", "Code", "Message"].into_iter().filter_map(quote).collect();
        (item, Reply { body, ..Reply::default() })
    }))
}

/// How many objects S3's reply answers for.
pub(crate) fn count_of_s3(body: &str) -> usize {
    let count = |result: &xml::Element| result.children("Deleted").chain(result.children("Error")).count();
    xml::parse(body).top.children("DeleteResult").map(count).sum()
}

/// How many objects Azure's reply answers for.
pub(crate) fn count_of_azure(body: &str) -> usize {
    body.split("\r\n--").filter_map(azure_part).count()
}

/// The same for Azure's multipart reply, which has one HTTP response for each object.
pub fn of_azure(body: &str) -> Option<Undeleted> {
    undeleted(body.split("\r\n--").filter_map(azure_part).filter(|(_, reply)| !reply.status.is_success()))
}

fn azure_part(part: &str) -> Option<(Item, Reply)> {
    let (envelope, response) = part.split_once("\r\nHTTP/1.1 ")?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((response, ""));
    let position = headers(envelope).get("content-id").and_then(|id| id.to_str().ok()?.parse().ok());
    let intent = if position.is_some() { Intent::Access } else { Intent::Bucket };
    let status = head.get(..3)?.parse().ok()?;
    let reply = Reply { intent, status, headers: headers(head), body: body.to_owned(), ..Reply::default() };
    Some((position.map_or(Item::Unknown, Item::Position), reply))
}

fn headers(head: &str) -> HeaderMap {
    const HEADERS_MAX: usize = 64;
    let pairs = head.lines().take(HEADERS_MAX).filter_map(|line| line.split_once(':'));
    pairs.filter_map(|(name, value)| Some((name.parse().ok()?, value.trim().parse().ok()?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_failed_parts_of_azure_are_left() {
        let part = |(id, status)| format!("--b\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 {status} Words\r\n\r\n\r\n");
        let body: String = [202, 403, 404, 503].into_iter().enumerate().map(part).collect();
        let left = of_azure(&body).expect("some have failed");
        assert_eq!(left.items, [Item::Position(1), Item::Position(3)]);
        assert_eq!(left.error.cause(), Some(Cause::Throttled));
    }

    #[test]
    fn a_key_is_escaped_in_the_request_of_s3_and_found_again_in_its_reply() {
        let key = "a&b/<Error>";
        let request = for_s3(&[Path::parse(key).expect("a path")]);
        assert_eq!(xml::parse(&request).top.value("Key"), Some(key));
        let reply = "<DeleteResult><Error><Key>a&amp;b/&lt;Error&gt;</Key><Code>SlowDown</Code></Error></DeleteResult>";
        let left = of_s3(reply).expect("one has failed");
        assert_eq!(left.items, [Item::Path(key.to_owned())]);
        assert!(left.error.is(Cause::Throttled));
    }

    #[test]
    fn only_a_complete_result_of_s3_counts() {
        assert!(of_s3("<DeleteResult xmlns=\"x\"/>\n").is_none());
        for body in ["", "<html></html>", "<DeleteResult><Deleted>", "<Error><Code>NoSuchKey</Code></Error>"] {
            assert_eq!(of_s3(body).expect(body).items, [Item::Unknown]);
        }
    }
}
