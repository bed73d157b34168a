//! Reads the reply to a request that deletes many objects. Its status is a success even if no object was deleted.
//!
//! S3 deletes up to 256 objects in one request, and only those that fail are retried. The client switches to single
//! deletions if the store refuses three batches in a row while single deletions work. So an outage does not cause that
//! switch.

use super::classify::Intent;
use super::reply::{Reply, element};
use super::{Cause, ObjectError};
use object_store::HeaderMap;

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
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Undeleted {
    pub items: Vec<Item>,
    /// That of the first one, unless another one was throttled.
    #[source]
    pub error: ObjectError,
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
    let last_tag = body.trim_end().rsplit('<').next().unwrap_or_default();
    let is_empty = last_tag.starts_with("DeleteResult") && last_tag.ends_with("/>");
    if last_tag != "/DeleteResult>" && !is_empty {
        let reply = Reply { intent: Intent::Bucket, body: body.to_owned(), ..Reply::default() };
        return Some(Undeleted { items: vec![Item::Unknown], error: reply.error() });
    }
    undeleted(body.split("<Error").skip(1).map(|rest| {
        let entry = rest.split("</Error>").next().unwrap_or_default().trim_start_matches('>');
        let path = element(entry, "Key").and_then(|key| quick_xml::escape::unescape(key).ok());
        let item = path.map_or(Item::Unknown, |path| Item::Path(path.into_owned()));
        (item, Reply { body: entry.to_owned(), ..Reply::default() })
    }))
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
    fn only_a_complete_result_of_s3_counts() {
        assert!(of_s3("<DeleteResult xmlns=\"x\"/>\n").is_none());
        for body in ["", "<html></html>", "<DeleteResult><Deleted>", "<Error><Code>NoSuchKey</Code></Error>"] {
            assert_eq!(of_s3(body).expect(body).items, [Item::Unknown]);
        }
    }
}
