//! The files and words that an operator writes: their encoding, lines NAME=VALUE, PEM, keys, buckets and times.

use crate::records::number;
use holdfast_admin::authority::{self, Authority, subject::Subject};
use holdfast_admin::install::{Invitation, armor};
use holdfast_admin::storage::names as store_names;
use holdfast_backups::bucket::key_exports;
use holdfast_daemon::credentials::certificate::Identity;
use holdfast_daemon::files::pem_file::{self, Wanted};
use holdfast_daemon::files::{env_file, text_file};
use holdfast_tests::fuzz::{Decoder, Law};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The text as some editor saves it.
fn saved(text: &str, random: &mut StdRng) -> Vec<u8> {
    let text = text.replace('\n', ["\n", "\r\n", "\r"][random.random_range(0..3)]);
    let marked = format!("\u{feff}{text}");
    match random.random_range(0..4) {
        0 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        1 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        2 => marked.into_bytes(),
        _ => text.into_bytes(),
    }
}

fn settings(bytes: &[u8]) -> Result<Vec<(String, String)>, String> {
    let text = text_file::decode(bytes).map_err(|mistake| mistake.to_string())?;
    let all = env_file::parse(&text).map(|line| line.map(|setting| (setting.name, setting.value)));
    all.collect::<Vec<_>>().into_iter().collect::<Result<_, _>>().map_err(|mistake| mistake.to_string())
}

#[test]
fn every_editor_saves_the_same_file() {
    let block = "-----BEGIN CERTIFICATE-----\nAAAA\nAA==\n-----END CERTIFICATE-----";
    for mut random in (0..200).map(StdRng::seed_from_u64) {
        let bytes = saved("# ü\n[s]\nexport a = \"1\n\\\"\" # c\nB='x'y\\\n z\nC={\"k\\n\"}", &mut random);
        let values: Vec<String> = settings(&bytes).expect("valid").into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, ["1\n\"", "xyz", "{\"k\\n\"}"]);
        let bytes = saved(&format!("subject=a\n{block}{}", block.replace('\n', " \n\t")), &mut random);
        assert_eq!(certificates(&bytes), Ok(format!("{block}\n{block}\n").into_bytes()));
    }
}

#[test]
fn encodings() {
    let utf16 = |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let valid = |random: &mut StdRng| utf16(&format!("ü\n{}\u{1f511}\n", number(random)));
    let read = |bytes: &[u8]| text_file::decode(bytes).map(|text| utf16(&text)).map_err(|mistake| mistake.to_string());
    Decoder { name: "text_file", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn lines_of_names_and_values() {
    let valid = |random: &mut StdRng| format!("A=\"{}\n\\\"\"\nB=\"[x] #'y' \\\\\"\n", number(random)).into_bytes();
    let read = |bytes: &[u8]| {
        let quoted = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
        let lines = settings(bytes)?.into_iter().map(|(name, value)| format!("{name}=\"{}\"\n", quoted(&value)));
        Ok(lines.collect::<String>().into_bytes())
    };
    Decoder { name: "env_file", law: Law::Normal, cases: 4000, valid: &valid, read: &read }.run();
}

#[test]
fn a_line_means_what_its_writer_meant() {
    let one = |text: &[u8], value: &str| {
        assert_eq!(settings(text), Ok(vec![("A".to_owned(), value.to_owned())]), "{}", text.escape_ascii());
    };
    for text in [
        "A=a b",
        "export A=a b",
        "export\tA='a b'",
        "\u{feff}A=a b",
        "A = a b\r\n",
        "a=\"a b\"  # a comment",
        "A=a b # it's a comment",
        "A='a '\"b\"",
        "A=a \\\n  b",
        "A=a\\ b",
        "# old editors\rA=a b\r\x1a",
    ] {
        one(text.as_bytes(), "a b");
    }
    for (text, value) in [
        ("a#b", "a#b"),
        ("#b", "#b"),
        ("it's", "it's"),
        ("$HOME", "$HOME"),
        ("'a #b '", "a #b "),
        ("\"a\\\"\\d\"", "a\"\\d"),
        ("# none", ""),
        ("\"\"", ""),
    ] {
        one(format!("A={text}").as_bytes(), value);
    }
    one(b"# Z\xfcrich\nA=caf\xc3\xa9 # caf\xe9\n", "café");
    for (text, why) in [
        (&b"\nA: x"[..], "line 2: it is not of the form NAME=VALUE"),
        (b"A='1\n2'\nA='x", "line 3: the value has no closing quote"),
        (b"A=1\nB\0=\0", "line 2: it has a zero byte"),
        (b"\nA=caf\xe9", "line 2: it has bytes that are not UTF-8"),
        (b"\nA='a #\xe9'", "line 2: it has bytes that are not UTF-8"),
        // UTF-16 that is cut off, UTF-16 without a mark, and UTF-32.
        (b"\xff\xfe\n\0A\0=\0b", "line 2: it has bytes that are not UTF-8"),
        (b"A\0=\0b\0", "line 1: it has a zero byte"),
        (b"\xff\xfe\0\0A\0\0\0", "line 1: it has a zero byte"),
    ] {
        assert!(settings(text).is_err_and(|said| said.starts_with(why)), "{why}");
    }
}

fn certificates(bytes: &[u8]) -> Result<Vec<u8>, String> {
    let blocks = text_file::decode(bytes).and_then(|text| pem_file::blocks(&text, Wanted::Certificate));
    blocks.map(String::into_bytes).map_err(|mistake| mistake.to_string())
}

#[test]
fn blocks_of_pem() {
    let valid = |random: &mut StdRng| {
        format!("-----BEGIN CERTIFICATE-----\n{}\nAA==\n-----END CERTIFICATE-----\n", number(random)).repeat(2).into()
    };
    Decoder { name: "pem_file", law: Law::Normal, cases: 2000, valid: &valid, read: &certificates }.run();
}

#[test]
fn certificates_that_are_renewed() {
    let authority = Authority { dir: holdfast_tests::process::scratch_dir("authority") };
    let (owner, hosts) = (Identity::parse("node/a").expect("a name"), ["a", "10.0.0.1", "::1"].map(str::to_owned));
    let made = authority.found(1).and_then(|_| authority::read(&authority.issue(&owner, &hosts, 1)?)).expect("issues");
    // It has no encoder: no input may panic, or take much memory.
    let read = |bytes: &[u8]| Subject::of(bytes).map(|_| bytes.to_vec()).ok_or_else(|| "refused".to_owned());
    Decoder { name: "subject", law: Law::Normal, cases: 2000, valid: &|_| made.to_vec(), read: &read }.run();
}

#[test]
fn invitations() {
    let valid = |random: &mut StdRng| {
        armor::encode(format!("{{\"holdfast_invitation\": {}}}", number(random)).as_bytes()).into_bytes()
    };
    let read = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        assert!(Invitation::parse(&text).is_err(), "it has no certificate");
        Ok(armor::encode(&armor::decode(&text)?).into_bytes())
    };
    Decoder { name: "invitation", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn urls_of_buckets() {
    let valid = |random: &mut StdRng| {
        let endpoint =
            ["s3.eu-west-1.amazonaws.com", "bj.bcebos.com:80", "core.windows.net"][random.random_range(0..3)];
        let bucket = format!("b{}", number(random));
        format!("https://{bucket}.{endpoint}/{bucket}").into_bytes()
    };
    let read = |bytes: &[u8]| {
        let text = std::str::from_utf8(bytes).map_err(|error| error.to_string())?;
        let _ = store_names::infer(text);
        let without_path = text.rsplit_once('/').map_or(text, |(start, _)| start);
        for name in ["oss", "minio", "wasb", "gs", "s3"] {
            for url in [text, without_path] {
                let _ = store_names::bucket(name, url, Some("account"));
            }
        }
        store_names::bucket("s3", text, None).map(|bucket| bucket.url.into_bytes())
    };
    Decoder { name: "bucket_url", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn downloaded_keys() {
    let valid = |random: &mut StdRng| {
        let csv = format!("Password,Access key ID,Secret access key\n\"a,\"\"\",id,{}\n", number(random));
        let json = r#"{"AccessKey": {"AccessKeyId": "id", "SecretAccessKey": "key"}}"#;
        if random.random_bool(0.5) { csv.into_bytes() } else { json.as_bytes().to_vec() }
    };
    let read = |bytes: &[u8]| key_exports::parse(&String::from_utf8_lossy(bytes)).map(|_| bytes.to_vec());
    Decoder { name: "key_exports", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}

#[test]
fn spellings_of_times() {
    let spellings = [
        "2026-12-02T19:00:00Z (2026-12-02 20:00:00 +01:00 here)",
        "Wed Dec  2 07:00:00 PM UTC 2026",
        "Wed, 02 Dec 2026 20:00:00 +0100",
        "hourly-2026-12-02T190000Z",
        "2026-12-02-19",
        "1h 30 minutes ago",
        "@1796238000.5",
    ];
    let valid = |random: &mut StdRng| spellings[random.random_range(0..spellings.len())].as_bytes().to_vec();
    let read = |bytes: &[u8]| {
        let seconds = holdfast_backups::time::parse(&String::from_utf8_lossy(bytes));
        seconds.map(|_| bytes.to_vec()).map_err(|error| error.to_string())
    };
    Decoder { name: "time_spellings", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}
