//! What a gateway reads from its clients, from users of mounts, and from its file of accounts.

use crate::records::number;
use dav_server::fs::{self, FsFuture};
use dav_server::{DavHandler, body::Body, davpath::DavPath, fakels::FakeLs};
use holdfast::object::base64;
use holdfast_gateway::about::About;
use holdfast_gateway::chunks::Chunks;
use holdfast_gateway::dav::guard;
use holdfast_gateway::token::Token;
use holdfast_gateway::{accounts, keys};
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
    texts("gateway_about", valid, |text| String::from_utf8(About::parse(text.as_bytes()).encode()).ok());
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
