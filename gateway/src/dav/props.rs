//! The properties that clients of WebDAV give a file. One extended attribute has them all, so a patch is one step.

use super::view::{View, names};
use crate::object_info;
use crate::tree::CALLER;
use dav_server::davpath::DavPath;
use dav_server::fs::DavProp;
use holdfast_common::error::ClientError;
use holdfast_common::{HasIno, Ino};
use holdfast_proto::{FsErrno, pb};
use holdfast_vfs::RequestContext;
use holdfast_vfs::permissions::R_OK;
use hyper::StatusCode;

const XATTR: &str = "user.webdav";

/// Namespace, prefix, name and XML.
type Stored = (Option<String>, Option<String>, String, String);

fn is_same(one: &DavProp, other: &DavProp) -> bool {
    (&one.namespace, &one.name) == (&other.namespace, &other.name)
}

impl View {
    async fn props(&self, attr: &pb::Attr) -> Result<Vec<DavProp>, ClientError> {
        let value = self.tree.xattr(attr, XATTR.into()).await?.unwrap_or_default();
        // A user of a mount may have written anything there.
        let mut stored: Vec<Stored> = serde_json::from_slice(&value).unwrap_or_default();
        stored.retain(|(.., xml)| {
            super::guard::is_plain_xml(xml.as_bytes()) && xmltree::Element::parse(xml.as_bytes()).is_ok()
        });
        let prop = |(namespace, prefix, name, xml): Stored| DavProp { name, prefix, namespace, xml: Some(xml.into()) };
        Ok(stored.into_iter().map(prop).collect())
    }

    /// As extended attributes, they are only for those who may read the file.
    pub(crate) async fn props_for_user(&self, attr: &pb::Attr) -> Result<Vec<DavProp>, ClientError> {
        if attr.xattrs != 0 && self.tree.may(attr, R_OK).await? { self.props(attr).await } else { Ok(Vec::new()) }
    }

    pub(crate) async fn shown_props(&self, path: &DavPath) -> Result<Vec<DavProp>, ClientError> {
        let names = names(path);
        let listed = self.listed_props.lock().as_ref().filter(|(of, _)| *of == names).map(|(_, props)| props.clone());
        match listed {
            Some(props) => Ok(props),
            None => self.props_for_user(&self.find(names).await?).await,
        }
    }

    pub async fn prop(&self, path: &DavPath, wanted: DavProp) -> Result<Vec<u8>, ClientError> {
        let props = self.shown_props(path).await?;
        Ok(props.into_iter().find(|prop| is_same(prop, &wanted)).and_then(|prop| prop.xml).ok_or(FsErrno::NoData)?)
    }

    /// Sets the properties that come with `true`, and removes the others.
    pub(crate) async fn patch(
        &self,
        path: &DavPath,
        patch: Vec<(bool, DavProp)>,
    ) -> Result<Vec<(StatusCode, DavProp)>, ClientError> {
        let _turn = self.tree.turn(&names(path).pop().unwrap_or_default()).await?;
        let attr = self.find(names(path)).await?;
        let (mut props, mut done) = (self.props(&attr).await?, Vec::new());
        for (sets, prop) in patch {
            props.retain(|old| !is_same(old, &prop));
            props.extend(sets.then(|| prop.clone()));
            done.push((StatusCode::OK, DavProp { xml: None, ..prop }));
        }
        let text = |xml: Option<Vec<u8>>| String::from_utf8_lossy(&xml.unwrap_or_default()).into_owned();
        let stored: Vec<Stored> =
            props.into_iter().map(|one| (one.namespace, one.prefix, one.name, text(one.xml))).collect();
        self.tree
            .vfs
            .set_xattr(
                RequestContext::NONE,
                self.tree.user,
                attr.ino(),
                XATTR.into(),
                serde_json::to_vec(&stored).unwrap_or_default().into(),
                0,
            )
            .await?;
        Ok(done)
    }

    /// Copies the extended attributes of users, without what S3 knows of the contents.
    pub(crate) async fn copy_xattrs(&self, from: &pb::Attr, to: Ino) -> Result<(), ClientError> {
        for (name, value) in self.tree.xattrs(from, b"user.").await? {
            let metadata = name.strip_prefix(object_info::METADATA_PREFIX.as_bytes());
            if name != object_info::XATTR
                && !object_info::OF_CONTENTS.iter().any(|one| Some(one.as_bytes()) == metadata)
            {
                self.tree.vfs.set_xattr(RequestContext::NONE, CALLER, to, name, value, 0).await?;
            }
        }
        Ok(())
    }
}
