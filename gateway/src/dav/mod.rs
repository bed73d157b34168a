//! WebDAV: dav-server speaks the protocol. This module admits requests, and gives each a view of its account's files.

mod fs;
pub mod guard;
mod locks;
mod open;
mod props;
mod times;
mod view;

use crate::accounts::{self, Account};
use crate::body::Watched;
use crate::http::{only_reads, plain};
use crate::keys;
use crate::secrets::Secrets;
use crate::tree::Tree;
use bytes::Bytes;
use dav_server::DavHandler;
use dav_server::davpath::DavPath;
use dav_server::fs::FsError;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::error::ClientError;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode, Uri};
use locks::Locks;
use s3s::Body;
use std::sync::Arc;
use times::Times;
use view::View;

const XML_BYTES_MAX: usize = 64 << 10;
const READ_BYTES: usize = 1 << 20;

/// Why a request is not passed on to dav-server.
type Refusal = (StatusCode, &'static str);

const UNAVAILABLE: Refusal = (StatusCode::SERVICE_UNAVAILABLE, "the cluster or the object store has failed: try again");

pub struct Dav {
    tree: Arc<Tree>,
    secrets: Arc<Secrets>,
    locks: Locks,
}

/// The names in the path of a URL.
fn names_in(uri: &Uri) -> Result<Vec<Bytes>, Refusal> {
    let path = DavPath::new(uri.path()).map_err(|_| (StatusCode::BAD_REQUEST, "the path is not valid"))?;
    Ok(keys::names(path.as_bytes()))
}

/// The destination of a copy or a move. dav-server removes it first, so it must not contain the source.
fn destination(head: &Parts) -> Result<Vec<Bytes>, Refusal> {
    let uri = head.headers.get("destination").and_then(|value| Uri::try_from(value.as_bytes()).ok());
    let to = names_in(&uri.ok_or((StatusCode::BAD_REQUEST, "the header Destination is no URL"))?)?;
    let from = names_in(&head.uri)?;
    match from.starts_with(&to) || to.starts_with(&from) {
        true => Err((StatusCode::FORBIDDEN, "one of source and destination contains the other")),
        false => Ok(to),
    }
}

/// Without a depth that it knows, dav-server lists the members of a collection and leaves out the resource itself. Only
/// Microsoft's "1,noroot" asks for that. No depth means infinity, which is refused, so such clients get one level.
fn set_depth(head: &mut Parts) -> Result<(), Refusal> {
    match head.headers.entry("depth").or_insert(HeaderValue::from_static("1")).as_bytes() {
        b"0" | b"1" | b"1,noroot" | b"infinity" | b"Infinity" => Ok(()),
        _ => Err((StatusCode::BAD_REQUEST, "the header Depth must be 0 or 1")),
    }
}

/// A PROPPATCH, with the times of Windows. They are set once dav-server has checked locks and conditions.
async fn patch(
    handler: &DavHandler,
    view: &View,
    head: Parts,
    xml: Bytes,
) -> Result<Response<dav_server::body::Body>, Refusal> {
    let times = Times::parse(&xml).ok_or((StatusCode::CONFLICT, "write a time as Sun, 06 Nov 1994 08:49:37 GMT"))?;
    let names = names_in(&head.uri)?;
    let response = handler.handle(Request::from_parts(head, Full::new(xml))).await;
    if times == Times::default() || response.status() != StatusCode::MULTI_STATUS {
        return Ok(response);
    }
    let (head, answer) = response.into_parts();
    let answer = BodyExt::collect(answer).await.map_err(|_| UNAVAILABLE)?.to_bytes();
    if times::is_done(&answer) {
        view.set_times(names, times).await.map_err(|error| match view.error(error) {
            FsError::NotFound => (StatusCode::NOT_FOUND, "the file is gone"),
            FsError::GeneralFailure => UNAVAILABLE,
            FsError::InsufficientStorage => (StatusCode::INSUFFICIENT_STORAGE, "there is no room for the times"),
            _ => (StatusCode::FORBIDDEN, "the times of this file cannot be changed"),
        })?;
    }
    Ok(Response::from_parts(head, answer.into()))
}

impl Dav {
    pub fn new(tree: Arc<Tree>, secrets: Arc<Secrets>) -> Dav {
        Dav { tree, secrets, locks: Locks::default() }
    }

    pub async fn answer(&self, request: Request<Watched>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let Some((name, account)) = self.account(&head) else {
            let mut response = plain(StatusCode::UNAUTHORIZED, "the user name or the password is wrong");
            let basic = HeaderValue::from_static("Basic realm=\"Holdfast\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, basic);
            return response;
        };
        self.pass_on(name, &account, head, body).await.unwrap_or_else(|(status, why)| plain(status, why))
    }

    fn account(&self, head: &Parts) -> Option<(String, Account)> {
        let (name, secret) = accounts::parse_basic(head.headers.get(header::AUTHORIZATION)?.to_str().ok()?)?;
        self.secrets.account(&name).filter(|account| account.has_secret(&secret)).map(|account| (name, account))
    }

    async fn admit(&self, account: &Account, head: &Parts) -> Result<View, Refusal> {
        if (account.read_only || self.tree.read_only) && !only_reads(&head.method) {
            return Err((StatusCode::FORBIDDEN, "this account may only read"));
        }
        if !head.headers.iter().all(|(name, value)| guard::is_plain_header(name.as_str(), value.as_bytes())) {
            return Err((StatusCode::BAD_REQUEST, "a condition has a bracket or a quote without its partner"));
        }
        let root = self.tree.walk(self.tree.root(), &account.dirs()).await.map_err(|_| UNAVAILABLE)?;
        let mut view = View {
            tree: self.tree.as_user(account.user()),
            root: root.ok_or((StatusCode::FORBIDDEN, "the directory of this account does not exist"))?,
            removed: if head.method == "DELETE" { Some(names_in(&head.uri)?) } else { None },
            if_match: head.headers.get(header::IF_MATCH).and_then(|value| value.to_str().ok()).map(str::to_owned),
            overwrites: head.headers.get("overwrite").is_none_or(|value| value != "F"),
            replaced: None,
            copied: None,
            finds_props: head.method == "PROPFIND",
            is_removed: Arc::default(),
            listed_props: Arc::default(),
            failure: Arc::default(),
        };
        if view.removed.as_ref().is_some_and(Vec::is_empty) {
            return Err((StatusCode::FORBIDDEN, "the root cannot be removed"));
        }
        let lists_nothing = view.finds_props && head.headers.get("depth").is_some_and(|depth| depth == "0");
        if view.tree.user.uid != 0 && !lists_nothing {
            view.check_rights(head.method.as_str(), names_in(&head.uri)?).await.map_err(|error| match error {
                ClientError::Refused(_) => (StatusCode::FORBIDDEN, "the user of this account lacks the permission"),
                _ => UNAVAILABLE,
            })?;
        }
        if matches!(head.method.as_str(), "COPY" | "MOVE") {
            let (to, from) = (destination(head)?, view.find(names_in(&head.uri)?).await);
            if let Ok(from) = &from
                && head.method == "MOVE"
                && view.fails_half_way(from, to.clone()).await == Ok(true)
            {
                return Err((StatusCode::BAD_GATEWAY, "the destination has another quota: copy the directory"));
            }
            view.replaced = from.is_ok_and(|from| !view::is_dir(&from)).then(|| to.clone());
            view.copied = (head.method == "COPY").then_some((names_in(&head.uri)?, to.clone()));
            view.removed = Some(to);
        }
        Ok(view)
    }

    async fn pass_on(
        &self,
        name: String,
        account: &Account,
        mut head: Parts,
        body: Watched,
    ) -> Result<Response<Body>, Refusal> {
        let view = self.admit(account, &head).await?;
        if view.finds_props {
            set_depth(&mut head)?;
        }
        let (failure, changes) = (view.failure.clone(), !only_reads(&head.method));
        let handler =
            DavHandler::builder().filesystem(Box::new(view.clone())).principal(name).read_buf_size(READ_BYTES);
        let handler = handler.locksystem(Box::new(self.locks.below(account.dirs()))).build_handler();
        let mut response = if matches!(head.method.as_str(), "PUT" | "PATCH") {
            handler.handle(Request::from_parts(head, body)).await
        } else {
            let xml = Limited::new(body, XML_BYTES_MAX).collect().await.ok().map(|all| all.to_bytes());
            let refusal =
                (StatusCode::BAD_REQUEST, "send up to 64 KiB and 1000 tags, in UTF-8, and declare no entities");
            let xml = xml.filter(|xml| guard::is_plain_xml(xml)).ok_or(refusal)?;
            match head.method == "PROPPATCH" {
                true => patch(&handler, &view, head, xml).await?,
                false => handler.handle(Request::from_parts(head, Full::new(xml))).await,
            }
        };
        match failure.get() {
            Some(&StatusCode::PRECONDITION_FAILED) => {
                return Err((StatusCode::PRECONDITION_FAILED, "the file has changed"));
            }
            Some(_) => return Err(UNAVAILABLE),
            None => {}
        }
        if !changes {
            // A browser must not run a user's file with the rights of its reader.
            response.headers_mut().insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        }
        // dav-server lists an unreadable directory as an empty one. A client that syncs would delete its copies.
        let end = stream::once(async move {
            failure.get().map_or(Ok(Bytes::new()), |_| Err(std::io::Error::other(UNAVAILABLE.1)))
        });
        Ok(response.map(|body| Body::http_body_unsync(StreamBody::new(body.chain(end).map_ok(Frame::data)))))
    }
}
