//! Tests of config: precedence, defaults, and a clear line for every mistake.

use super::*;
use std::io::Write;

fn flags(args: &[&str]) -> Flags {
    Flags::try_parse_from([&["metad"], args].concat()).expect("flags")
}

fn refused(args: &[&str]) -> String {
    let error = Config::load(flags(args)).expect_err("a mistake");
    assert_eq!(error.exit_code(), 2);
    let line = error.one_line();
    assert!(!line.contains('\n'), "{line}");
    line
}

fn file(text: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("temp file");
    file.write_all(text.as_bytes()).expect("write");
    file
}

const GOOD: [&str; 6] = ["--id", "1", "--peers", "1=127.0.0.1:7001,2=127.0.0.1:7002", "--data-dir", "/tmp/x"];

#[test]
fn the_memory_has_a_range_and_sizes_the_log_unless_that_is_set() {
    let sizes = |memory_mib, checkpoint_log_mib| {
        let (id, data_dir, listen) = (Some(1), Some("d".into()), Some("127.0.0.1:1".to_owned()));
        let config = Config::load(Flags { id, data_dir, listen, memory_mib, checkpoint_log_mib, ..Flags::default() });
        config
            .map(|config| (config.memory.0 >> 20, config.checkpoint_log_bytes >> 20))
            .map_err(|error| error.one_line())
    };
    assert_eq!(sizes(None, None), sizes(Some(default_mib(holdfast_daemon::process::memory::limit())), None));
    assert_eq!([0, 256 << 20, 1 << 30, 4 << 30, u64::MAX].map(default_mib), [256, 256, 768, 2048, 2048]);
    assert_eq!(sizes(Some(2048), None), Ok((2048, 64)));
    assert_eq!(sizes(Some(256), None), Ok((256, 8)));
    assert_eq!(sizes(Some(256), Some(100)), Ok((256, 100)));
    for wrong in [0, 255, u64::MAX] {
        assert!(sizes(Some(wrong), None).is_err_and(|why| why.contains("memory-mib must be 256 to")));
    }
}

#[test]
fn peers_give_listen_and_advertise() {
    let config = Config::load(flags(&GOOD)).expect("good");
    assert_eq!((config.listen.as_str(), config.advertise.as_str()), ("127.0.0.1:7001", "127.0.0.1:7001"));
    assert_eq!(config.peers.len(), 2);
    assert_eq!(config.admin_listen.as_deref(), Some(ADMIN_LISTEN));
    assert!(config.sync && !config.init);
}

#[test]
fn flags_win_over_the_file() {
    let file = file(
        "id = 2\ndata-dir = \"/tmp/file\"\nadmin-listen = \"off\"\n[peers]\n1 = \"127.0.0.1:7001\"\n2 = \"127.0.0.1:7002\"\n",
    );
    let path = file.path().to_str().expect("utf-8");
    let config = Config::load(flags(&["--config", path, "--data-dir", "/tmp/flag"])).expect("good");
    assert_eq!((config.id, config.data_dir), (2, PathBuf::from("/tmp/flag")));
    assert_eq!(config.admin_listen, None);
}

#[test]
fn an_unknown_key_is_named_with_its_file_and_line() {
    let file = file("id = 1\ndatadir = \"/tmp/x\"\n");
    let path = file.path().to_str().expect("utf-8");
    let line = refused(&["--config", path]);
    assert!(line.contains("datadir") && line.contains(path) && line.contains("line 2"), "{line}");
}

#[test]
fn every_mistake_gets_its_own_line() {
    for (args, word) in [
        (&["--peers", "1=a:1", "--data-dir", "/tmp/x"][..], "--id"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1"], "--data-dir"),
        (&["--id", "1", "--data-dir", "/tmp/x"], "--peers"),
        (&["--id", "3", "--peers", "1=127.0.0.1:1", "--data-dir", "/tmp/x"], "3=HOST:PORT"),
        (&["--id", "1", "--peers", "1:127.0.0.1:1", "--data-dir", "/tmp/x"], "ID=HOST:PORT"),
        (&["--id", "1", "--peers", "1=localhost", "--data-dir", "/tmp/x"], "HOST:PORT"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1,1=127.0.0.1:2", "--data-dir", "/tmp/x"], "twice"),
        (&["--id", "1", "--peers", "0=127.0.0.1:1", "--data-dir", "/tmp/x"], "ids are numbers"),
        (&["--id", "1", "--peers", "1=0.0.0.0:1", "--data-dir", "/tmp/x"], "--insecure"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/tmp/x", "--tls-ca", "c"], "ca, cert and key"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/tmp/x", "--advertise", "h:1"], "--advertise"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/tmp/x", "--rpc-threads", "0"], "rpc-threads"),
        (&["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/tmp/x", "--session-lease-s", "1"], "2 to 3600"),
    ] {
        let line = refused(args);
        assert!(line.contains(word), "{args:?}: {line}");
    }
}

#[test]
fn raft_timing_must_leave_room_for_heartbeats() {
    let file = file("[raft]\nheartbeat-ms = 100\n");
    let path = file.path().to_str().expect("utf-8");
    let line = refused(&[&GOOD[..], &["--config", path]].concat());
    assert!(line.contains("election-min-ms"), "{line}");
}

#[test]
fn a_file_that_only_shortens_elections_is_complete() {
    let file = file("[raft]\nelection-min-ms = 120\n");
    let path = file.path().to_str().expect("utf-8");
    let timing = Config::load(flags(&[&GOOD[..], &["--config", path]].concat())).expect("good").timing;
    assert_eq!((timing.heartbeat_ms, timing.election_min_ms), (60, 120));
}

#[test]
fn a_public_address_is_accepted_with_tls() {
    let args = ["--id", "1", "--peers", "1=0.0.0.0:1", "--data-dir", "/tmp/x"];
    let tls = ["--tls-ca", "ca", "--tls-cert", "cert", "--tls-key", "key"];
    assert!(Config::load(flags(&[&args[..], &tls[..]].concat())).expect("good").tls.is_some());
}

#[test]
fn amounts_may_have_a_unit_in_the_file_and_in_flags() {
    let begin = "id = 1\ndata-dir = \"/tmp/x\"\nlisten = \"127.0.0.1:7001\"\n";
    let load = |rest: &str, more: &[&str]| {
        let file = file(&format!("{begin}{rest}"));
        Config::load(flags(&[&["--config", file.path().to_str().expect("utf-8")], more].concat()))
    };
    let raft = "[raft]\nheartbeat-ms = \"0.1s\"\nelection-min-ms = 300\nelection-max-ms = \"1s\"\n";
    let with_units = format!("reserve-mib = \"1G\"\nupgrade-hold-s = \"1h\"\nsession-lease-s = 30\n{raft}");
    let config = load(&with_units, &["--checkpoint-log-mib", "2GiB", "--session-lease-s", "5m"]).expect("good");
    assert_eq!((config.reserve_bytes, config.checkpoint_log_bytes), (1 << 30, 2 << 30));
    assert_eq!((config.upgrade_hold, config.session_lease), (Duration::from_secs(3600), Duration::from_secs(300)));
    assert_eq!((config.timing.heartbeat_ms, config.timing.election_max_ms), (100, 1000));
    let refused = |rest: &str| load(rest, &[]).expect_err("a mistake").one_line();
    assert!(refused("secrets-key = \"/caf\u{fffd}\"\n").contains("line 4: it has bytes that are not UTF-8"));
    assert!(refused("reserve-mib = \"much\"\n").contains("line 4: \"much\" is not a size"));
    assert!(refused("upgrade-hold-s = true\n").contains("a number, or a text with a unit"));
    assert!(refused("upgrade-hold-s = -1\n").contains("less than 0"));
}

#[test]
fn an_empty_path_is_refused_by_the_name_of_its_setting() {
    for (text, name) in [
        ("data-dir = ''", "data-dir"),
        ("data-dir = 'd'\nsecrets-key = ' '", "secrets-key"),
        ("data-dir = 'd'\ntls = {ca = 'a', cert = '', key = 'k'}", "tls.cert"),
    ] {
        let file = file(&format!("id = 1\nlisten = '127.0.0.1:7001'\n{text}"));
        let said = Config::load(flags(&["--config", file.path().to_str().expect("utf-8")])).expect_err(name).one_line();
        assert!(said.contains(&format!("{name} is empty")), "{said}");
    }
}
