//! `holdfast init --dir`. tests/suites/machines/init.sh has the form with systemd.

mod grants;
mod invitations;
mod keys;
mod removal;
mod repeated;
mod restarts;

use holdfast_tests::files::write_key;
use holdfast_tests::mount::{detach, is_mounted};
use holdfast_tests::process::{self, Ended, wait_for};
use nix::sched::{CloneFlags, unshare};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

const RESTORE: [&str; 4] = ["--bucket", "./bucket", "--restore", "--yes"];

struct Home {
    root: PathBuf,
    dir: PathBuf,
    /// Or `--all`.
    volume: &'static str,
}

impl Home {
    /// `init` chooses its own ports, so this thread gets a network of its own.
    fn new() -> Home {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip runs").success());
        let root = process::scratch_dir("init");
        Home { dir: root.join("Jo's files #1"), root, volume: "data" }
    }

    fn beside(&self, dir: &str) -> Home {
        Home { root: self.root.clone(), dir: self.root.join(dir), volume: self.volume }
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.dir.join("mnt").join(self.volume).join(relative)
    }

    fn holdfast(&self, args: &[&str]) -> Command {
        let mut command = process::command("holdfast");
        command.current_dir(&self.root).args(args);
        command
    }

    fn init(&self, flags: &[&str]) -> Command {
        let mut command = self.holdfast(&["init", self.volume, "--dir"]);
        command.arg(&self.dir).args(flags).env("HOLDFAST_META", "holdfast://127.0.0.1:1/other");
        command
    }

    fn spawn(&self, flags: &[&str]) -> Child {
        let mut command = self.init(flags);
        let said = fs::File::create(self.root.join("said")).unwrap();
        command.stdout(said.try_clone().unwrap()).stderr(said);
        command.spawn().expect("starts")
    }

    fn said(&self) -> String {
        fs::read_to_string(self.root.join("said")).unwrap()
    }

    fn start(&self, flags: &[&str]) -> Child {
        let mut init = self.spawn(flags);
        wait_for("the summary", || {
            assert_eq!(init.try_wait().unwrap(), None, "{}", self.said());
            self.said().contains("export HOLDFAST_ENV_FILE").then_some(())
        });
        init
    }

    /// Runs `work` between the start and Ctrl-C.
    fn running(&self, flags: &[&str], work: impl FnOnce()) {
        let mut init = self.start(flags);
        let worked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        process::signal(init.id(), libc::SIGINT);
        assert!(init.wait().unwrap().success() && worked.is_ok(), "{}", self.said());
        assert!(!is_mounted(&self.path("")));
    }

    fn command(&self, args: &[&str]) -> Ended {
        let mut command = self.holdfast(args);
        command.env("HOLDFAST_ENV_FILE", self.dir.join("client.env"));
        process::run(command)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        detach(&self.path(""));
    }
}

#[test]
fn one_command_gives_a_volume_with_a_trash_and_a_backup_and_resumes_it() {
    let home = Home::new();
    home.running(&[], || {
        assert!(home.said().contains("the only copy is on this machine"));
        fs::write(home.path("kept"), "kept").unwrap();
        assert!(home.path(".trash").exists());
        assert!(!home.command(&["backup", "data", "--list"]).ok("list").stdout.is_empty());
        assert!(home.command(&["doctor"]).ok("doctor").stdout.contains(r#"volume "data" has only one copy"#));
        assert_eq!(home.command(&["renew", "--json"]).ok("renew").stdout, "{\"changed\":false}\n");
        home.command(&["invite", "meta2.invalid"]).refused(1, "loopback");
        process::run(home.init(&[])).refused(1, "running already");
    });
    home.running(&[], || assert_eq!(fs::read_to_string(home.path("kept")).unwrap(), "kept"));
    process::run(home.init(&["--bucket", "./other"])).refused(1, "exists already");

    let moved = home.beside("moved");
    fs::rename(&home.dir, &moved.dir).unwrap();
    process::run(moved.init(&[])).refused(1, "move it back");
}

#[test]
fn one_flag_adds_a_proxy_which_comes_back_for_the_same_tokens() {
    let home = Home::new();
    let token = home.root.join("token");
    let reads_with_token = || {
        let token_file = token.to_str().unwrap();
        let meta = holdfast_meta::token::Token::read(&token).unwrap().url().to_string();
        let mount = holdfast_tests::mount::Mount::start_with(&meta, &["--token-file", token_file]);
        assert_eq!(fs::read_to_string(mount.path("input")).unwrap(), "input");
    };
    home.running(&["--proxy"], || {
        let said = home.said();
        let (before_summary, _) = said.split_once("export HOLDFAST_ENV_FILE").unwrap();
        assert!(before_summary.contains("The proxy of volume data is at"), "{said}");
        fs::create_dir(home.path("job")).unwrap();
        fs::write(home.path("job/input"), "input").unwrap();
        let created = home.command(&["token", "create", home.path("job").to_str().unwrap(), "--for", "1h"]);
        fs::write(&token, created.ok("a token").stdout).unwrap();
        reads_with_token();
    });
    home.running(&["--proxy"], reads_with_token);
}

#[test]
fn installations_that_begin_together_choose_different_ports() {
    let network = Home::new();
    std::thread::scope(|threads| {
        for name in ["first", "second", "third"] {
            let root = network.root.join(name);
            fs::create_dir(&root).unwrap();
            let home = Home { dir: root.join("installation"), root, volume: "data" };
            threads.spawn(move || home.running(&[], || fs::write(home.path(name), name).unwrap()));
        }
    });
}

#[test]
fn a_killed_init_can_be_repeated_and_keeps_its_keys() {
    let home = Home::new();
    let mut key = None;
    for step in
        ["objects", "setup", "node.key", "metad.toml", "client.env", "metadata/wal", "upkeep.log", "mnt/data/.trash"]
    {
        let mut init = home.spawn(&[]);
        while !home.dir.join(step).exists() {
            assert_eq!(init.try_wait().unwrap(), None, "before {step}: {}", home.said());
            std::thread::sleep(Duration::from_millis(1));
        }
        init.kill().unwrap();
        init.wait().unwrap();
        key = key.or(fs::read(home.dir.join("node.key")).ok());
    }
    home.running(&[], || fs::write(home.path("file"), "text").unwrap());
    assert_eq!(fs::read(home.dir.join("node.key")).ok(), key);
}

#[test]
fn lost_metadata_comes_back_from_the_bucket_and_only_on_request() {
    let home = Home::new();
    write_key(home.root.join("key"), holdfast_admin::authority::new_sealing_key());
    let flags = ["--bucket", "./bucket", "--encrypt-key", "key", "--backup-key", "key"];
    let restore = [&flags[..], &["--restore", "--yes"]].concat();
    let data = vec![7; 200_000];
    process::run(home.init(&restore)).refused(1, "has no backup");
    assert!(!home.dir.exists());
    home.running(&flags, || fs::write(home.path("file"), &data).unwrap());

    for lost in [home.dir.join("metadata"), home.dir.clone()] {
        fs::remove_dir_all(lost).unwrap();
        process::run(home.init(&flags)).refused(1, "init --restore");
        home.running(&restore, || assert!(fs::read(home.path("file")).unwrap() == data));
    }
}

#[test]
fn an_init_that_resumes_after_a_kill_backs_up_from_the_moment_it_is_ready() {
    let home = Home::new();
    let mut init = home.start(&["--bucket", "./bucket"]);
    init.kill().unwrap();
    init.wait().unwrap();
    home.running(&[], || fs::write(home.path("file"), "text").unwrap());
    fs::remove_dir_all(&home.dir).unwrap();
    home.running(&RESTORE, || assert_eq!(fs::read_to_string(home.path("file")).unwrap(), "text"));
}

#[test]
fn a_restore_needs_no_line_init_in_the_configuration() {
    let home = Home::new();
    home.running(&["--bucket", "./bucket"], || fs::write(home.path("file"), "text").unwrap());
    let config = fs::read_to_string(home.dir.join("metad.toml")).unwrap();
    assert!(config.contains("\ninit = false\n"));
    fs::write(home.dir.join("metad.toml"), config.replace("\ninit = false\n", "\n")).unwrap();
    fs::remove_dir_all(home.dir.join("metadata")).unwrap();
    home.running(&RESTORE, || assert_eq!(fs::read_to_string(home.path("file")).unwrap(), "text"));
}

#[test]
fn a_restore_takes_the_flags_that_it_asks_for() {
    let home = Home::new();
    home.running(&["--bucket", "./bucket"], || {
        fs::write(home.path("file"), "text").unwrap();
        home.command(&["backup", "data"]).ok("backup");
        fs::write(home.path("file"), "later").unwrap();
    });
    let listed = home.command(&["backup", "data", "--list", "--storage", "file", "--bucket", "bucket"]);
    let listed = listed.ok("list").stdout;
    let made = listed.lines().last().and_then(|line| line.split(' ').next()).unwrap();
    fs::remove_dir_all(&home.dir).unwrap();
    process::run(home.init(&["--at", made])).refused(2, "--restore");
    process::run(home.init(&[&RESTORE[..], &["--of-cluster", "x"]].concat())).refused(1, "that cluster x has made");
    process::run(home.init(&[&RESTORE[..], &["--uuid", "x"]].concat())).refused(1, "with the UUID x");
    let flags = [&RESTORE[..], &["--at", made, "--incomplete", "--without-grants"]].concat();
    home.running(&flags, || assert_eq!(fs::read_to_string(home.path("file")).unwrap(), "text"));
}

#[test]
fn init_overwrites_and_hides_nothing() {
    let home = Home::new();
    for (file, words) in
        [("client.env", "another installation"), ("node.key", "another installation"), ("mnt/data/x", "not empty")]
    {
        fs::create_dir_all(home.path("")).unwrap();
        fs::write(home.dir.join(file), "mine").unwrap();
        process::run(home.init(&[])).refused(1, words);
        assert_eq!(fs::read_to_string(home.dir.join(file)).unwrap(), "mine");
        fs::remove_dir_all(&home.dir).unwrap();
    }
}

#[test]
fn setup_warns_of_a_loopback_address_among_others() {
    let home = Home::new();
    let said = |first| process::run(home.holdfast(&["setup", first, "b.invalid", "c.invalid"])).ok("setup").stderr;
    assert!(!said("a.invalid").contains("warning"));
    assert!(said("localhost").contains("cannot reach the loopback address localhost"));
}
