//! What a gateway reads from its clients, from users of mounts, and from its file of accounts.

use crate::records::number;
use dav_server::fs::{self, FsFuture};
use dav_server::{DavHandler, body::Body, davpath::DavPath, fakels::FakeLs};
use holdfast_blocks::codec::base64;
use holdfast_gateway::asked::{Asked, Query};
use holdfast_gateway::chunks::Chunks;
use holdfast_gateway::dav::guard;
use holdfast_gateway::object_info::ObjectInfo;
use holdfast_gateway::signature::Signature;
use holdfast_gateway::token::Token;
use holdfast_gateway::{accounts, cors, form, honoured, hosts, keys, lenient, part_list};
use holdfast_tests::fuzz::{Decoder, Law};
use rand::rngs::StdRng;
use tonic::codegen::http;

fn texts(name: &'static str, valid: impl Fn(u64) -> String, read: impl Fn(&str) -> Option<String>) {
    let valid = |random: &mut StdRng| valid(number(random)).into_bytes();
    let read =
        |bytes: &[u8]| std::str::from_utf8(bytes).ok().and_then(&read).map(Vec::from).ok_or("refused".to_owned());
    Decoder { name, law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}

#[test]
fn keys_stay_below_their_bucket() {
    let read = |text: &str| {
        let key = keys::Key::parse(text).ok()?;
        assert!(key.dirs.iter().chain([&key.name]).all(|name| name != ".." && !name.is_empty()));
        Some(text.to_owned())
    };
    texts("gateway_key", |number| format!("a/..b/{number}/.c"), read);
}

#[test]
fn tokens_of_listings() {
    let valid = |number| Token { after: format!("a/{number}"), seen: vec![(number, (1, 2))] }.encode();
    texts("gateway_token", valid, |text| Some(Token::parse(text)?.encode()));
}

#[test]
fn attributes_of_objects() {
    let valid = |number: u64| format!(r#"{{"etag":"abc","version":{}}}"#, number.max(1));
    texts("gateway_about", valid, |text| String::from_utf8(ObjectInfo::parse(text.as_bytes()).encode()).ok());
}

#[test]
fn tags_of_objects() {
    let escaped = |text: &str| text.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
    let read = |text: &str| {
        let tags = holdfast_gateway::ops::tags::parse(Some(text)).ok()?;
        assert!(tags.len() <= 10 && !tags.keys().any(String::is_empty));
        Some(tags.iter().map(|(key, value)| escaped(key) + "=" + &escaped(value)).collect::<Vec<_>>().join("&"))
    };
    texts("gateway_tags", |number| format!("%61=&%62={}", escaped(&format!("run {number}"))), read);
}

#[test]
fn chunks_of_bodies() {
    let read = |text: &str| {
        let mut chunks = Chunks::default();
        text.as_bytes().chunks(7).try_for_each(|some| chunks.take(some.to_vec().into())).ok()?;
        String::from_utf8(Vec::from(chunks.ready).concat()).ok()
    };
    let valid = |len: usize| format!("2;chunk-signature=0\r\nab\r\n{len:x}\r\n{}\r\n0\r\n\r\n", "c".repeat(len));
    texts("gateway_chunks", |number| valid(number as usize % 40 + 1), read);
}

/// s3s gets what the reader has written, so that must have the fields which the gateway has checked.
#[test]
fn fields_of_forms() {
    let read = |text: &str| {
        let mut reader = form::Reader::new("B");
        let taken = text.as_bytes().chunks(7).map(|some| reader.take(some).ok());
        let first = taken.map_while(|taken| taken).flatten().next()?;
        let again = form::Reader::new("B").take(&first.bytes).expect("is a form").expect("has its file");
        assert_eq!(again.fields, first.fields);
        Some(text.to_owned())
    };
    let part = |names: &str, value: &str| format!("--B\r\nContent-Disposition: form-data; {names}\r\n\r\n{value}\r\n");
    let file = |number| part(&format!("name=\"file\"; filename=\"a\\{number};b\""), "data");
    texts("gateway_form", |number| part("name=Key", "a/${filename}") + &file(number) + "--B--\r\n", read);
}

#[test]
fn heads_of_requests() {
    let valid = |number: u64| {
        let v4 = "AWS4-HMAC-SHA256 Credential=a/20260101/r/s3/aws4_request, SignedHeaders=host, Signature=0";
        let signed = [v4, "AWS a:b"][number as usize % 2];
        format!("/a/b?x-amz-meta-a=%C3%A4&partNumber={number}\nabc.example.com:9000\n{signed}\n1 Jan 1970 00:00 GMT")
    };
    let read = |text: &str| {
        let (uri, rest) = text.split_once('\n')?;
        let (uri, method) = (uri.parse::<http::Uri>().ok()?, http::Method::PUT);
        let mut headers = http::HeaderMap::new();
        for (name, value) in ["host", "authorization", "date"].into_iter().zip(rest.lines()) {
            headers.insert(name, value.parse().ok()?);
        }
        let (query, host) = (Query::of(&uri), hosts::name_of(rest.lines().next()?)?);
        hosts::style(&["example.net".to_owned()], &host, &method, &uri, &query);
        Signature::of(&query, &headers).kind.check(&query, &headers, 0).ok()?;
        let _ = honoured::check("UploadPart", &Asked::of(&method, query, &mut headers).ok()?);
        Some(text.to_owned())
    };
    texts("gateway_head", valid, read);
}

#[test]
fn corrected_headers_need_no_further_correction() {
    let corrections = |text: &str| {
        let headers = [("if-modified-since".to_owned(), text.to_owned())].into();
        lenient::corrections(&Asked { only_reads: true, headers, ..Asked::default() })
    };
    let read = |text: &str| {
        let corrected = corrections(text).pop()?.1?;
        assert_eq!(corrections(&corrected), []);
        Some(text.to_owned())
    };
    let dates = ["1 Jan 2019 00:00 +0100", "Tue Jan  1 00:00:00 2019", "9999-12-31T23:59:59-00:00"];
    texts("gateway_date", |number| dates[number as usize % dates.len()].to_owned(), read);
}

#[test]
fn lists_of_parts() {
    let valid = |number: u64| {
        let part = format!("<PartNumber>1</PartNumber><ETag>&quot;a&quot;</ETag><ChecksumMD5>{number}</ChecksumMD5>");
        format!("<CompleteMultipartUpload><Part>{part}</Part><Other><A/></Other></CompleteMultipartUpload>")
    };
    let read = |text: &str| {
        let parts = part_list::parse(text.as_bytes()).ok()?;
        assert!(parts.len() <= text.matches("Part").count());
        Some(text.to_owned())
    };
    texts("gateway_parts", valid, read);
}

#[test]
fn rules_for_cors() {
    let encode = |rules| String::from_utf8(cors::encode(&rules).ok()?).ok();
    let rules = |number| vec![cors::rule_for(vec![format!("https://*.{number}.test")])];
    let valid = |number| encode(s3s::dto::CORSConfiguration { cors_rules: rules(number) }).expect("are valid");
    texts("gateway_cors", valid, |text| encode(cors::decode(text.as_bytes())?));
}

#[test]
fn passwords() {
    let header = |both: String| format!("Basic {}", base64::encode(both.as_bytes()));
    let read = |text: &str| accounts::parse_basic(text).map(|(name, secret)| header(format!("{name}:{secret}")));
    texts("gateway_password", |number| header(format!("red:a:{number}")), read);
}

#[test]
fn files_of_accounts() {
    let read = |text: &str| {
        let all = accounts::parse(text).inspect_err(|why| assert!(!why.contains('\n'), "{why}")).ok()?;
        assert!(all.values().all(|account| !account.has_secret("") && !account.dirs().contains(&"..".into())));
        Some(text.to_owned())
    };
    texts("gateway_accounts", |number| format!("[red]\nsecret = '{number}'\npath = '/a/..b'\nuid = 7\n"), read);
}

/// dav-server reads conditions and the XML of a lock also where no file exists.
#[derive(Clone)]
struct NoFiles;

impl fs::DavFileSystem for NoFiles {
    fn open(&self, _: &DavPath, _: fs::OpenOptions) -> FsFuture<'_, Box<dyn fs::DavFile>> {
        Box::pin(async { Err(fs::FsError::NotFound) })
    }

    fn read_dir(&self, _: &DavPath, _: fs::ReadDirMeta) -> FsFuture<'_, fs::FsStream<Box<dyn fs::DavDirEntry>>> {
        Box::pin(async { Err(fs::FsError::NotFound) })
    }

    fn metadata(&self, _: &DavPath) -> FsFuture<'_, Box<dyn fs::DavMetaData>> {
        Box::pin(async { Err(fs::FsError::NotFound) })
    }
}

#[test]
fn what_passes_the_guard_does_not_stop_dav_server() {
    let handler = DavHandler::builder().filesystem(Box::new(NoFiles)).locksystem(FakeLs::new()).build_handler();
    let valid = |number: u64| {
        let headers = [r#"if <http://a/b> (Not <urn:x> ["e"]) ([W/""])"#, r#"if-match "", W/"b""#, "timeout Second-5"];
        let lock = "<lockscope><shared/></lockscope><locktype><write/></locktype><owner>a&amp;</owner>";
        format!("{}\n<lockinfo xmlns='DAV:'>{lock}</lockinfo>", headers[number as usize % headers.len()])
    };
    let read = |text: &str| {
        let (header, xml) = text.split_once('\n').filter(|(_, xml)| guard::is_plain_xml(xml.as_bytes()))?;
        let (name, value) = header.split_once(' ')?;
        let request =
            http::Request::builder().method("LOCK").uri("/b").header(name, value).body(Body::from(xml)).ok()?;
        guard::is_plain_header(&name.to_lowercase(), value.as_bytes()).then(|| {
            futures::executor::block_on(handler.handle(request));
            text.to_owned()
        })
    };
    texts("gateway_webdav", valid, read);
}
