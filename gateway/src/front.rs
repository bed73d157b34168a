//! Front: what happens to an S3 request before and after s3s. It finds the bucket, answers for CORS, holds signatures
//! to their rules, and gathers what the request asks for.

use crate::anonymous::PublicDir;
use crate::asked::{Asked, Query};
use crate::cors::{self, Wish};
use crate::digest::{Digest, Said};
use crate::errors;
use crate::form::{self, Reader};
use crate::hosts::{self, Style};
use crate::http::plain;
use crate::ops::failure;
use crate::service::{Authentication, Call, Service};
use crate::signature::{self, Kind, Signature};
use crate::signature_v2::SignatureV2;
use crate::tree::fresh_name;
use crate::xml;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_common::Ino;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use s3s::auth::Credentials;
use s3s::dto::CORSRule;
use s3s::path::S3Path;
use s3s::{Body, S3Error, S3ErrorCode, S3Result, StdError, s3_error};
use std::collections::BTreeMap;
use std::sync::Arc;

const VARY: &str = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
/// s3s fails on a form if one piece ends like the beginning of the boundary, and the next one has 64 KiB.
const FORM_PIECE_BYTES_MAX: usize = 32 << 10;

#[derive(Clone, Debug, clap::Args)]
pub struct FrontFlags {
    /// The gateway's host name: BUCKET.NAME then names a bucket (virtual-hosted style); repeat it, or use commas
    #[arg(long = "domain", value_name = "NAME", env = "HOLDFAST_GATEWAY_DOMAIN")]
    #[arg(value_delimiter = ',', value_parser = hosts::parse_domain)]
    pub domains: Vec<String>,
    /// Let pages of this origin use the buckets that have no CORS rules of their own; repeat it, or use commas
    #[arg(long = "cors-origin", value_name = "ORIGIN", env = "HOLDFAST_GATEWAY_CORS_ORIGIN")]
    #[arg(value_delimiter = ',', value_parser = cors::parse_origin)]
    pub origins: Vec<String>,
}

pub struct Front {
    service: Service,
    domains: Vec<String>,
    /// For buckets without rules of their own.
    usual_rules: [CORSRule; 1],
    public_dirs: Arc<[PublicDir]>,
}

/// Where a request goes, as far as its head says.
struct Aim {
    query: Query,
    signature: Signature,
    /// The bucket in the host name.
    hosted: Option<String>,
    /// None: s3s will refuse the path.
    path: Option<S3Path>,
}

fn refusal(error: S3Error) -> Response<Body> {
    error.to_http_response().unwrap_or_else(|error| {
        tracing::error!(?error, "cannot make a response");
        plain(StatusCode::INTERNAL_SERVER_ERROR, "cannot make a response")
    })
}

impl Front {
    pub fn new(service: Service, flags: FrontFlags) -> Front {
        Front {
            service,
            domains: flags.domains,
            usual_rules: [cors::rule_for(flags.origins)],
            public_dirs: Arc::default(),
        }
    }

    pub(crate) fn with_public_dirs(self, dirs: Vec<PublicDir>) -> Front {
        Front { public_dirs: dirs.into(), ..self }
    }

    pub async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let request_id = fresh_name();
        let uri = request.uri().clone();
        let mut response = self.answer_with_cors(request).await;
        if response.status() >= StatusCode::BAD_REQUEST
            && let Some(xml) = response.body().bytes().and_then(|xml| errors::completed(&xml, uri.path(), &request_id))
        {
            tracing::debug!(error = %String::from_utf8_lossy(&xml), "refused a request");
            *response.body_mut() = xml.into();
            response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        }
        if let Ok(request_id) = HeaderValue::from_str(&request_id) {
            response.headers_mut().insert("x-amz-request-id", request_id);
        }
        response
    }

    async fn answer_with_cors(&self, request: Request<Body>) -> Response<Body> {
        let (head, body) = request.into_parts();
        let wish = Wish::of(&head.method, &head.headers);
        let found = async {
            let aim = self.aim(&head).await?;
            Ok((self.granted(wish.as_ref(), &aim).await?, aim))
        };
        let (granted, aim) = match found.await {
            Ok(found) => found,
            Err(error) => return refusal(error),
        };
        let is_object = matches!(aim.path, Some(S3Path::Object { .. }));
        let sends_data = head.method == Method::GET && is_object && !aim.query.has("uploadId");
        let answered = match head.method {
            Method::OPTIONS => preflight(wish.is_some(), granted.is_some()),
            _ => self.pass_on(aim, head, body).await,
        };
        let mut response = answered.unwrap_or_else(refusal);
        if !sends_data && let Some(xml) = response.body().bytes().and_then(|xml| xml::with_references(&xml)) {
            *response.body_mut() = xml.into();
        }
        response.headers_mut().extend(granted.unwrap_or_default());
        if wish.is_some() {
            response.headers_mut().append(header::VARY, HeaderValue::from_static(VARY));
        }
        response
    }

    async fn aim(&self, head: &Parts) -> S3Result<Aim> {
        let query = Query::of(&head.uri);
        let signature = Signature::of(&query, &head.headers);
        let host = head.headers.get(header::HOST).and_then(|host| hosts::name_of(host.to_str().ok()?));
        let host = host.unwrap_or_default();
        let hosted = match hosts::style(&self.domains, &host, &head.method, &head.uri, &query) {
            Style::Path => None,
            Style::Host(bucket) => Some(bucket),
            Style::HostIfExists(bucket) => (!self.dirs(&bucket, &signature).await?.is_empty()).then_some(bucket),
            Style::PathUnlessExists(buckets) => {
                for bucket in buckets {
                    if !self.dirs(&bucket, &signature).await?.is_empty() {
                        return hosts::ambiguous(&host, &bucket);
                    }
                }
                None
            }
        };
        let path = percent_decode_str(head.uri.path()).decode_utf8().ok();
        let path = path.and_then(|path| s3s::path::parse_virtual_hosted_style(hosted.as_deref(), &path).ok());
        Ok(Aim { query, signature, hosted, path })
    }

    /// The directories that a bucket can be. Accounts have roots of their own, and the head of a form or of a preflight
    /// request may name no account.
    async fn dirs(&self, bucket: &str, signature: &Signature) -> S3Result<Vec<Ino>> {
        let (tree, mut dirs) = (&self.service.tree, Vec::new());
        let Some(below) = self.service.path_of(bucket) else { return Ok(dirs) };
        let mut roots = self.service.secrets.roots(signature.access_key.as_deref());
        if signature.kind == Kind::Anonymous && !self.public_dirs.is_empty() && !roots.contains(&Vec::new()) {
            roots.push(Vec::new());
        }
        for root in roots {
            dirs.extend(tree.walk(tree.root(), &[root, below.clone()].concat()).await.map_err(failure)?);
        }
        Ok(dirs)
    }

    /// The headers with which a browser lets a page have its wish.
    async fn granted(&self, wish: Option<&Wish>, aim: &Aim) -> S3Result<Option<HeaderMap>> {
        let Some(wish) = wish else { return Ok(None) };
        let dirs = match aim.path.as_ref().and_then(S3Path::get_bucket_name) {
            Some(bucket) => self.dirs(bucket, &aim.signature).await?,
            None => Vec::new(),
        };
        let mut takes_usual = dirs.is_empty();
        for dir in dirs {
            match crate::ops::cors::rules_of(&self.service.tree, dir).await?.map(|rules| wish.granted(&rules)) {
                Some(Some(granted)) => return Ok(Some(granted)),
                Some(None) => {}
                None => takes_usual = true,
            }
        }
        Ok(wish.granted(&self.usual_rules).filter(|_| takes_usual))
    }

    fn verify(&self, signature: &SignatureV2, access_key: String) -> S3Result<Credentials> {
        let account = self.service.secrets.account(&access_key).ok_or_else(|| s3_error!(InvalidAccessKeyId))?;
        if !signature.is_made_with(account.secret.expose()) {
            return Err(s3_error!(SignatureDoesNotMatch));
        }
        Ok(Credentials { access_key, secret_key: account.secret })
    }

    async fn pass_on(&self, aim: Aim, mut head: Parts, mut body: Body) -> S3Result<Response<Body>> {
        let boundary = form::boundary(&head.method, &head.headers);
        let kind = if boundary.is_some() { Kind::Form } else { aim.signature.kind };
        kind.check(&aim.query, &head.headers, jiff::Timestamp::now().as_second())?;
        let unsigned_headers = signature::may_be_unsigned(&aim.query);
        let mut asked = match boundary {
            Some(boundary) => Asked::of_form(aim.query, &head.headers, read_fields(&boundary, &mut body).await?)?,
            None => Asked::of(&head.method, aim.query, &mut head.headers)?,
        };
        if asked.is_form {
            // `read_fields` has written the fields anew.
            head.headers.remove(header::CONTENT_LENGTH);
        }
        asked.has_signature_v2 = matches!(kind, Kind::UrlV2 | Kind::HeaderV2);
        // s3s reads a body of XML by itself, and looks at no checksum. It refuses one without a length.
        let said = Said::of_xml(&head.method, &asked)?.filter(|_| head.headers.contains_key(header::CONTENT_LENGTH));
        let xml = Arc::new(Mutex::new(said.map(Digest::new)));
        if xml.lock().is_some() {
            let xml = xml.clone();
            body = Body::http_body(body.map_frame(move |frame: Frame<Bytes>| {
                if let (Some(digest), Some(bytes)) = (xml.lock().as_mut(), frame.data_ref()) {
                    digest.update(bytes);
                }
                frame
            }));
        }
        let mut credentials = None;
        if kind == Kind::HeaderV2 {
            let signature = SignatureV2::of(&head, &asked.query, aim.hosted.as_deref());
            credentials = Some(self.verify(&signature, aim.signature.access_key.unwrap_or_default())?);
            head.headers.remove(header::AUTHORIZATION);
        }
        let authentication = Authentication { credentials, unsigned_headers, public_dirs: self.public_dirs.clone() };
        let call = Call { service: self.service.clone(), asked, hosted: aim.hosted, path: aim.path, xml };
        call.build(authentication).call(Request::from_parts(head, body)).await.map_err(|error| {
            tracing::error!(?error, "cannot make a response");
            s3_error!(InternalError, "cannot make a response")
        })
    }
}

fn preflight(has_wish: bool, is_granted: bool) -> S3Result<Response<Body>> {
    if is_granted {
        return Ok(Response::default());
    }
    let (code, status, why) = match has_wish {
        true => ("AccessForbidden", StatusCode::FORBIDDEN, "no CORS rule allows this origin, method and headers"),
        false => ("BadRequest", StatusCode::BAD_REQUEST, "OPTIONS needs Origin and Access-Control-Request-Method"),
    };
    let mut error = S3Error::with_message(S3ErrorCode::Custom(code.into()), why);
    error.set_status_code(status);
    Err(error)
}

fn pieces(mut bytes: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!bytes.is_empty()).then(|| bytes.split_to(bytes.len().min(FORM_PIECE_BYTES_MAX))))
}

/// Reads a form up to its file. Afterwards, `body` is the whole form again.
async fn read_fields(boundary: &str, body: &mut Body) -> S3Result<BTreeMap<String, String>> {
    let mut reader = Reader::new(boundary);
    while let Some(bytes) = body.try_next().await.map_err(|error| s3_error!(IncompleteBody, "{error}"))? {
        if let Some(form) = reader.take(&bytes)? {
            let whole = stream::iter([Ok(Bytes::from(form.bytes))]).chain(std::mem::take(body));
            let whole = whole.map_ok(|bytes| stream::iter(pieces(bytes).map(Ok::<_, StdError>))).try_flatten();
            *body = Body::http_body_unsync(StreamBody::new(whole.map_ok(Frame::data)));
            return Ok(form.fields);
        }
    }
    Err(s3_error!(MalformedPOSTRequest, "the form has no field named file"))
}
