//! Every file that an operator writes is read, however an editor has saved it. A mistake is named with its line.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::process::{self, Ended};
use holdfast_tests::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use holdfast_tests::shared;
use holdfast_tests::tls::{env_of_nodes, make_certificates};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// As Notepad saves UTF-8, and as PowerShell redirects. Neither has a last line break.
fn as_editors_save(text: &str) -> [Vec<u8>; 2] {
    let text = format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"));
    [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

fn private_file(bytes: impl AsRef<[u8]>) -> String {
    let path = process::scratch_dir("file").join("written");
    fs::write(&path, bytes)
        .and_then(|()| fs::set_permissions(&path, PermissionsExt::from_mode(0o600)))
        .expect("writes");
    path.to_string_lossy().into_owned()
}

fn holdfast(args: &[&str], env: &[(&str, &str)]) -> Ended {
    let mut command = process::command("holdfast");
    command.args(args).envs(env.iter().copied()).env("AWS_EC2_METADATA_DISABLED", "true");
    process::run(command)
}

fn format(store: &S3Server, args: &[&str], env: &[(&str, &str)]) -> Ended {
    let meta = shared::cluster().meta(&format!("keys-{:x}", rand::random::<u64>()));
    let url = store.bucket_url();
    // Without keys, the machine's role is asked for: at this store, which has none.
    let env = [env, &[("AWS_METADATA_ENDPOINT", &url)]].concat();
    holdfast(&[&["format", &meta, "--storage", "s3", "--bucket", &url], args].concat(), &env)
}

const OTHERS: [(&str, &str); 3] =
    [("HOLDFAST_ACCESS_KEY", "other"), ("AWS_SECRET_ACCESS_KEY", "other"), ("AWS_SESSION_TOKEN", "other")];

#[test]
fn a_file_of_credentials_wins_over_the_environment_in_every_form() {
    let store = S3Server::start();
    for text in [
        format!("export AWS_ACCESS_KEY_ID=\"{ACCESS_KEY}\" \nAWS_SECRET_ACCESS_KEY={SECRET_KEY}  # of March"),
        format!("[default]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n[b]\nACCESS_KEY=b"),
        format!("; JuiceFS\nACCESS_KEY=old\nACCESS_KEY='{ACCESS_KEY}'\nSECRET_KEY={SECRET_KEY}"),
    ] {
        for bytes in as_editors_save(&text) {
            let ended = format(&store, &["--credentials-file", &private_file(bytes)], &OTHERS).ok(&text);
            assert!(!ended.stderr.contains("temporary"), "{}", ended.stderr);
        }
    }
    let half = private_file(format!("AWS_ACCESS_KEY_ID={ACCESS_KEY}"));
    let ended = format(&store, &["--credentials-file", &half], &[("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]).ok("half");
    assert!(ended.stderr.contains("has no AWS_SECRET_ACCESS_KEY: using that of the environment"), "{}", ended.stderr);
}

#[test]
fn a_mistake_in_credentials_is_named_without_the_secret() {
    let store = S3Server::start();
    for (text, why) in [
        ("A=1\nhunter2", "written, line 2: it is not of the form NAME=VALUE"),
        ("\nAWS_SECRET_ACCESS_KEY='hunter2\nB='x'", "written, line 2: the value has no closing quote"),
        ("AWS_SECRET_ACCESS_KEY=\u{201c}hunter2\u{201d}", "written, line 1: the value begins with a typographic quote"),
        ("# key\nhunter2==", "written, line 2: no line has credentials for s3"),
        ("\nAWS_ACCESS_KEY_ID='hunter2\nx'", "written, line 2: the access_key_id has a line break"),
        ("[a]\nA=hunter2\n[b]\nA=hunter2", "AWS_PROFILE"),
    ] {
        let ended = format(&store, &["--credentials-file", &private_file(text)], &OTHERS).refused(2, why);
        assert!(!ended.stderr.to_lowercase().contains("hunter2"), "{}", ended.stderr);
    }
}

#[test]
fn a_value_in_latin_1_is_refused_with_its_file_and_line() {
    let store = S3Server::start();
    for bytes in [&b"# Z\xfcrich\nAWS_SECRET_ACCESS_KEY=caf\xe9"[..], b"Access key ID,Secret access key\nid,caf\xe9"] {
        let ended = format(&store, &["--credentials-file", &private_file(bytes)], &OTHERS);
        ended.refused(2, "written, line 2: it has bytes that are not UTF-8");
    }
    let accounts = private_file(b"# Z\xfcrich\n[red]\nsecret = 'caf\xe9'");
    let ended = holdfast(&["gateway", &shared::meta(), "--accounts", &accounts], &[]);
    ended.refused(2, "line 2 is wrong: in the account red, it has bytes that are not UTF-8");
}

#[test]
fn variables_may_end_with_a_line_break() {
    let store = S3Server::start();
    for (args, end) in [(&[][..], "\r"), (&[], "\n"), (&["--machine-credentials"], "\r\n")] {
        let (name, secret) = (format!("{ACCESS_KEY}{end}"), format!("{SECRET_KEY}{end}"));
        format(&store, args, &[("AWS_ACCESS_KEY_ID", &name), ("AWS_SECRET_ACCESS_KEY", &secret)]).ok("format");
        format(&store, args, &[("AWS_ACCESS_KEY_ID", "a\nb"), ("AWS_SECRET_ACCESS_KEY", "s")]).refused(2, "line break");
    }
}

#[test]
fn settings_keys_profiles_and_accounts_are_read_as_editors_save_them() {
    let (store, cluster) = (S3Server::start(), shared::cluster());
    let key = holdfast(&["cert", "sealing-key"], &[]).ok("a key").stdout;
    for form in 0..2 {
        let saved = |text: &str| private_file(&as_editors_save(text)[form]);
        let meta = cluster.format(&format!("saved-{:x}", rand::random::<u64>()));
        let settings = saved(&format!("HOLDFAST_META=old\nholdfast_meta = \"{meta}\" # the last one counts"));
        holdfast(&["status"], &[("HOLDFAST_ENV_FILE", &settings)]).ok("status");

        let key = saved(&format!("{} # of March", key.trim_end()));
        let profile = format!("[default] # ours\naws_access_key_id={ACCESS_KEY}\naws_secret_access_key={SECRET_KEY}");
        let profile = saved(&profile);
        format(&store, &["--encrypt-key", &key], &[("ACCESS_KEY", ACCESS_KEY), ("SECRET_KEY", SECRET_KEY)]).ok("key");
        format(&store, &["--machine-credentials"], &[("AWS_SHARED_CREDENTIALS_FILE", &profile)]).ok("a profile");

        let gateway = Gateway::webdav(&meta, &["--accounts", &saved("[red]\nsecret = 'r'")]);
        gateway.ask("PROPFIND /", &["-u", "red:r"]).is(207);
    }
    for (text, why) in [
        ("[red]\nsecret = 4711", "line 2 is wrong: the value must be a text in quotes"),
        ("[red]\nsecret = a4711", "line 2 is wrong: string values must be quoted"),
        ("[red]\nsecret = '4711'\nreadonly = true", "line 3 is wrong: no setting has this name"),
        ("\n[red]\nsecret = ''", "line 2 is wrong: the secret of red is empty"),
    ] {
        let ended = holdfast(&["gateway", &shared::meta(), "--accounts", &private_file(text)], &[]).refused(2, why);
        assert!(!ended.stderr.split("written").last().expect("a cause").contains("4711"), "{}", ended.stderr);
    }
}

#[test]
fn certificates_and_the_settings_of_a_node_are_read_as_editors_save_them() {
    let dir = process::scratch_dir("certificates");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let whole = fs::read_to_string(dir.join("admin.pem")).expect("reads");
    for (number, entry) in fs::read_dir(&dir).expect("lists").enumerate() {
        let path = entry.expect("an entry").path();
        let indented = fs::read_to_string(&path).expect("reads").replace('\n', " \n  ");
        fs::write(&path, &as_editors_save(&indented)[number % 2]).expect("writes");
    }
    let mut env = env_of_nodes(&dir);
    env.push(("HOLDFAST_METAD_CONFIG".to_owned(), private_file(&as_editors_save("# ours\nreserve-mib = 1")[1])));
    let cluster = Cluster::prepare(Shape { node_count: 1, env, unverified: true, ..Shape::without_sync() });
    cluster.start_node(1);
    let path = |name: &str| dir.join(name).to_string_lossy().into_owned();
    let status = |cert: &str, key: &str| {
        let tls = ["--tls-ca", &path("ca.pem"), "--tls-cert", cert, "--tls-key", key];
        holdfast(&[&["cluster", "wait", &cluster.meta("any"), "--timeout", "60"], &tls[..]].concat(), &[])
    };
    status(&path("admin.pem"), &path("admin.key")).ok("the cluster");
    holdfast(&["cert", "client", "another", "--dir", &path("")], &[]).ok("a certificate");
    assert!(Path::new(&path("another.pem")).exists());

    let cut = private_file(format!("\n{}", whole.split("-----END").next().expect("a beginning")));
    status(&cut, &path("admin.key")).refused(2, "written: line 2: this block has no line -----END");
    status(&path("admin.pem"), &path("admin.pem")).refused(2, "admin.pem: line 1: there is no private key");
}
