//! Jobs that overtake each other. A proxy holds one request of the first, while the second runs.

use crate::scene;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::process::wait_for;
use holdfast_tests::scene::Scene;

const FUNCTIONS: &str = ". $TESTS/replica/owners.sh; . $TESTS/replica/history.sh";

/// A volume in `s3/my-bucket`, which is reached through the proxy. It is mounted at `a`.
struct Race {
    scene: Scene,
    proxy: FaultyHttp,
}

impl Race {
    fn new() -> Race {
        let mut scene = scene();
        let (_, url) = scene.variables.iter().find(|(name, _)| name == "S3").expect("a server");
        let port = url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("its port");
        let proxy = FaultyHttp::start(port, false);
        let place = format!("--storage s3 --bucket http://127.0.0.1:{}/my-bucket", proxy.port);
        scene.sh(&format!("holdfast format {place} --block-size 256KiB --inline-max 0 --trash-days 0; mkdir model"));
        scene.mount("");
        scene.sh("ln -s $A a");
        Race { scene, proxy }
    }

    fn run(&self, script: &str) {
        // Scripts run side by side, so each has its own directory for the files of scenes.sh.
        let enter = "cd $(mktemp -d -p .); ln -s ../a ../model ../s3 .";
        self.scene.sh(&format!("{enter}; . $TESTS/replica/scenes.sh; {FUNCTIONS}; {script}"));
    }

    /// Runs `second` while `first` waits for its PUT of a key with this text.
    fn overtake(&self, key: &str, first: &str, second: &str) {
        let held_count = self.proxy.count(&Fault::Held);
        self.proxy.inject("PUT", key, Fault::Held, 1);
        std::thread::scope(|scope| {
            scope.spawn(|| self.run(first));
            wait_for("the held request", || (self.proxy.count(&Fault::Held) > held_count).then_some(()));
            let overtaken = scope.spawn(|| self.run(second)).join();
            self.proxy.heal();
            assert!(overtaken.is_ok(), "{second}");
        });
    }
}

#[test]
fn a_slow_backup_keeps_its_data_while_a_later_one_prunes() {
    let race = Race::new();
    race.run("write one");
    // Nothing shows that the mount has decided to keep the objects, so it gets time to delete them.
    let later = "rm a/one; eventually has_deleted 1; holdfast backup; sleep 3";
    race.overtake("/part-", "holdfast backup", later);
    race.run(
        r#"test "$(backups)" = 2; reads_right --at "$(holdfast backup --list | sed -n '1s/ .*//p')"
        holdfast backup --keep 1; eventually has_blocks s3/my-bucket 0"#,
    );
}

#[test]
fn a_slow_backup_that_was_given_up_fails_and_is_not_listed() {
    let race = Race::new();
    let give_up = "works holdfast backup; holdfast backup $(grep -o -- '--delete [^`]*' said)";
    for key in ["/part-", "/whole.json"] {
        race.overtake(key, "fails 1 holdfast backup; says 'was given up'", give_up);
    }
    race.run(r#"test "$(backups) $(find s3/my-bucket/backup-myvolume -name 'part-*' | wc -l)" = '2 2'"#);
}

#[test]
fn a_job_that_puts_a_lost_pin_back_does_not_undo_its_removal() {
    let race = Race::new();
    race.run(
        r#"holdfast backup; holdfast backup --pin "$(newest)"; rm s3/my-bucket/backup-myvolume/*/*-pinned
        works holdfast backup --list; says '(pinned)'"#,
    );
    let unpin = r#"holdfast backup --unpin "$(holdfast backup --list | sed -n '1s/ .*//p')""#;
    race.overtake("-pinned", "holdfast backup", unpin);
    race.run(r#"holdfast backup --keep 1; test "$(backups)" = 1"#);
}

#[test]
fn a_copier_does_not_bring_a_removed_pin_into_its_replica() {
    let race = Race::new();
    let far = format!("--storage s3 --bucket http://127.0.0.1:{}/far-bucket", race.proxy.port);
    race.run(&format!(r#"holdfast replica add far {far}; holdfast backup; holdfast backup --pin "$(newest)""#));
    race.overtake("-pinned", "copy", r#"holdfast backup --unpin "$(newest)""#);
    race.run(r#"test -z "$(find s3/far-bucket -name '*-pinned')""#);
}

#[test]
fn the_object_of_a_removed_pin_keeps_nothing() {
    // A job that is killed while it puts a lost pin back leaves such an object.
    Race::new().run(
        r#"holdfast backup; holdfast backup --pin "$(newest)"; object=$(oldest_object s3/my-bucket '*-pinned')
        cp "$object" saved; holdfast backup --unpin "$(newest)"; cp saved "$object"
        works holdfast backup --list; if says '(pinned)'; then exit 1; fi
        holdfast backup --keep 1; test "$(backups)" = 1"#,
    );
}

#[test]
fn the_pin_of_a_client_without_a_catalog_keeps_its_backup() {
    // Version 0.6 writes only this object.
    Race::new().run(
        r#"holdfast backup; holdfast backup --pin "$(newest)"; object=$(oldest_object s3/my-bucket '*-pinned')
        holdfast backup --unpin "$(newest)"; echo 'This backup is pinned.' >"$object"
        holdfast backup --keep 1; test "$(backups)" = 2; test -e "$object""#,
    );
}

#[test]
fn a_backup_that_has_waited_is_named_by_the_time_of_its_state() {
    let race = Race::new();
    race.run("write one; holdfast backup; sleep 1");
    race.overtake("/begun-", "holdfast backup", "date -u +%FT%TZ >../before; sleep 2; rm a/one");
    race.run(
        r#"reads_right --at "$(cat ../before)"
        test "$(backups) $(find s3/my-bucket/backup-myvolume -name 'begun-*' | wc -l)" = '2 2'"#,
    );
}
