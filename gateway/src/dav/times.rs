//! The file times that Windows sets with PROPPATCH after it has copied a file. dav-server answers them with 200 and
//! drops them, so they are read from the request beside it.

use super::view::View;
use bytes::Bytes;
use holdfast_common::HasIno;
use holdfast_common::error::ClientError;
use holdfast_proto::pb;
use holdfast_vfs::{RequestContext, SetattrRequest};
use xmltree::Element;

const MICROSOFT: &str = "urn:schemas-microsoft-com:";
/// The birth time of an inode cannot be set, so this extended attribute has the one of Windows: seconds since 1970.
const CREATED: &str = "user.webdav.created";

/// Seconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Times {
    created: Option<i64>,
    accessed: Option<i64>,
    modified: Option<i64>,
}

fn children(parent: &Element) -> impl Iterator<Item = &Element> {
    parent.children.iter().filter_map(|node| node.as_element())
}

impl Times {
    /// The times that a PROPPATCH sets. None: one of them is no date. dav-server refuses what is no XML.
    pub fn parse(xml: &[u8]) -> Option<Times> {
        let mut times = Times::default();
        let Ok(update) = Element::parse(xml) else { return Some(times) };
        let sets = children(&update).filter(|one| one.name == "set").flat_map(children);
        let props = sets.filter(|one| one.name == "prop").flat_map(children);
        for prop in props.filter(|prop| prop.namespace.as_deref() == Some(MICROSOFT)) {
            let time = match prop.name.as_str() {
                "Win32CreationTime" => &mut times.created,
                "Win32LastAccessTime" => &mut times.accessed,
                "Win32LastModifiedTime" => &mut times.modified,
                _ => continue,
            };
            *time = Some(jiff::fmt::rfc2822::parse(prop.get_text()?.trim()).ok()?.timestamp().as_second());
        }
        Some(times)
    }
}

/// Whether the answer to a PROPPATCH says that it was done. It is done whole or not at all.
pub fn is_done(answer: &[u8]) -> bool {
    let is_ok = |status: &Element| status.get_text().is_some_and(|text| text.contains(" 200 "));
    Element::parse(answer).is_ok_and(|all| {
        children(&all).flat_map(children).flat_map(children).filter(|one| one.name == "status").all(is_ok)
    })
}

fn spec(sec: i64) -> pb::TimeSpec {
    pb::TimeSpec { sec, nsec: 0 }
}

impl View {
    pub(crate) async fn set_times(&self, names: Vec<Bytes>, times: Times) -> Result<(), ClientError> {
        let (ino, vfs) = (self.find(names).await?.ino(), &self.tree.vfs);
        if let Some(created) = times.created {
            vfs.set_xattr(RequestContext::NONE, self.tree.user, ino, CREATED.into(), created.to_string().into(), 0)
                .await?;
        }
        let set = |time: Option<i64>| time.map(|sec| pb::SetTime { now: false, time: Some(spec(sec)) });
        let (atime, mtime) = (set(times.accessed), set(times.modified));
        vfs.setattr(
            RequestContext::NONE,
            self.tree.user,
            ino,
            SetattrRequest { atime, mtime, ..SetattrRequest::default() },
        )
        .await
        .map(drop)
    }

    /// The attributes with the time of creation that Windows has set.
    pub(crate) async fn with_created(&self, attr: pb::Attr) -> Result<pb::Attr, ClientError> {
        let value = self.tree.xattr(&attr, CREATED.into()).await?;
        let created = value.and_then(|value| std::str::from_utf8(&value).ok()?.parse().ok());
        Ok(pb::Attr { btime: created.map(spec).or(attr.btime), ..attr })
    }
}
