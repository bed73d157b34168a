//! Switches for buckets that other tools have written, or that have rules of their own.

use super::{Fault, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Foreign {
    /// Objects whose names begin with `cold` are archived, and those with `thawed` are restored.
    Archives,
    /// Listings give the objects whose keys end like this the class of an archive.
    ListedAsArchived(&'static str),
    /// A listing has its keys in descending order.
    Unsorted,
    /// Each request must say that its sender pays.
    ReadersPay,
    /// The object whose key ends like this has these headers, each with its line end.
    Headers(&'static str, &'static str),
}

impl Foreign {
    /// Answers in the server's place.
    pub(super) fn request(self, request: &Message) -> Option<Fault> {
        let pays = ["x-amz-request-payer", "x-goog-user-project"].iter().any(|name| request.header(name).is_some());
        match self {
            Foreign::Archives if request.word(0) == "GET" && request.word(1).contains("/cold") => {
                Some(Fault::Says(403, "<Error><Code>InvalidObjectState</Code></Error>"))
            }
            Foreign::ReadersPay if !pays => Some(Fault::Says(403, "<Error><Code>AccessDenied</Code></Error>")),
            _ => None,
        }
    }

    pub(super) fn reply(self, request: &Message, reply: &mut Message) {
        let target = request.word(1);
        match self {
            Foreign::Archives if target.contains("list-type") => change_listing(reply, |objects| {
                let is_cold = |object: &&mut String| object.contains("<Key>cold") || object.contains("<Key>thawed");
                let class = "<StorageClass>GLACIER</StorageClass>";
                objects.iter_mut().filter(is_cold).for_each(|object| object.push_str(class));
            }),
            Foreign::Archives if target.contains("/cold") => reply.set("x-amz-storage-class", "GLACIER"),
            Foreign::Archives if target.contains("/thawed") => {
                reply.set("x-amz-storage-class", "GLACIER");
                reply.set("x-amz-restore", r#"ongoing-request="false", expiry-date="Fri, 01 Jan 2100 00:00:00 GMT""#);
            }
            Foreign::ListedAsArchived(end) if target.contains("list-type") => change_listing(reply, |objects| {
                let cold = objects.iter_mut().filter(|object| object.contains(&format!("{end}</Key>")));
                cold.for_each(|object| object.push_str("<StorageClass>GLACIER</StorageClass>"));
            }),
            Foreign::Unsorted if target.contains("list-type") => change_listing(reply, <[String]>::reverse),
            Foreign::Headers(key, lines) if target.ends_with(key) => reply.head.push_str(lines),
            _ => {}
        }
    }
}

/// `change` gets what is inside each `Contents` of a listing of S3.
fn change_listing(reply: &mut Message, change: impl FnOnce(&mut [String])) {
    let text = String::from_utf8_lossy(&reply.body).into_owned();
    let Some((before, rest)) = text.split_once("<Contents>") else { return };
    let Some((objects, after)) = rest.rsplit_once("</Contents>") else { return };
    let mut objects: Vec<String> = objects.split("</Contents><Contents>").map(str::to_owned).collect();
    change(&mut objects);
    reply.body = format!("{before}<Contents>{}</Contents>{after}", objects.join("</Contents><Contents>")).into_bytes();
    reply.set("content-length", &reply.body.len().to_string());
}
