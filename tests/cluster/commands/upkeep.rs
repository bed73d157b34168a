//! `holdfast upkeep` backs up and checks all volumes, and what it finds reaches `status`, `volumes` and the metrics.

use holdfast_tests::faulty_http::{Fault, FaultyHttp, Foreign};
use holdfast_tests::mount::Mount;
use holdfast_tests::scene::{OpenBucket, Scene};
use std::collections::BTreeMap;

/// `start LOG FLAGS...` leaves the process in $!. `is TEST [VOLUME]` asks Python about the keys of `status`.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true; tail -n 20 ./*.log >&2 || true' EXIT
    cluster=${HOLDFAST_META%/*}
    start() { setpriv --pdeathsig KILL holdfast upkeep "${@:2}" >$1 2>&1 & }
    stop() { kill $1; wait $1; }
    soon() { for _ in $(seq 400); do "$@" && return; sleep 0.3; done 2>/dev/null; false; }
    is() { holdfast status $cluster/${2:-} | python3 -c "import json, sys; s = json.load(sys.stdin)
sys.exit(not eval(sys.argv[1], s | s['upkeep']))" "$1"; }
"#;

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

/// The volume `far` is behind the proxy, and is mounted at $A.
fn behind_a_proxy(flags: &[&str]) -> (Scene, FaultyHttp) {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    scene.meta = scene.cluster.meta("far");
    bucket.config.through(proxy.port).format(&scene.meta, &["--inline-max", "0"]).ok("format");
    scene.mounts.push(Mount::start_with(&scene.meta, flags));
    (scene, proxy)
}

#[test]
fn one_process_serves_old_and_new_volumes_and_another_one_goes_on_with_its_schedule() {
    let mut scene = Scene::start("--inline-max 0");
    scene.mount("");
    let script = r#"
        make() { holdfast format $cluster/$1 --storage file --no-sync --bucket $PWD/$1; }
        done='backed_up and scrub["percent"] == 3 and verify["succeeded"] and fsck["succeeded"] and gc["succeeded"]'
        make away; mv away moved; touch away; make scratch
        is 'not runner and not fsck["tried"]' vol
        start first.log --exclude 'scr*'; first=$!; soon is "$done" vol
        start second.log --exclude 'scr*'; second=$!; soon grep -q "standing by: .* $first runs" second.log
        make new; soon is "$done" new
        holdfast destroy $cluster/new --confirm new; make new; soon is "$done" new
        is 'fsck["problem"] and not fsck["succeeded"]' away; is 'not backed_up and not fsck["tried"]' scratch
        echo last >$A/f; stop $first
        soon grep -q 'runs the upkeep now' second.log; make newer; soon is "$done" newer; stop $second
        fails 1 grep -E '^(vol|new|cluster): ' second.log
        holdfast restore --as copy; is 'used_bytes and not fsck["tried"]' copy
        works holdfast volumes; says 'away: fsck: '; grep -E '^ *scratch .* never .*/scratch$' said"#;
    sh(&scene, script);
}

#[test]
fn of_two_processes_with_the_same_host_name_and_process_id_one_stands_by() {
    let script = r#"
        contained() { setpriv --pdeathsig KILL unshare --pid --kill-child holdfast upkeep >$1 2>&1 & }
        contained first.log; soon grep -q 'runs the upkeep now' first.log
        contained second.log; soon grep -q 'runs the upkeep' second.log
        grep 'standing by: .*, process 1 runs' second.log"#;
    sh(&Scene::start(""), script);
}

#[test]
fn a_scrub_reads_each_object_once_in_its_round_also_across_a_restart() {
    let (scene, proxy) = behind_a_proxy(&["--no-bgjob"]);
    let script = r#"
        mkdir $A/d; for n in $(seq 60); do echo $n >$A/d/$n; done; holdfast clone $A/d $A/clone
        flags='--check-every 0 --no-backup far --exclude vol'
        start first.log $flags; soon is 'scrub["percent"] == 3' far; stop $!
        start second.log $flags --scrub-every 1s; soon grep -q 'scrub 15/' second.log
        soon grep -q 'scrub 1/' second.log; stop $!; is 'scrub["succeeded"]' far
        grep -m 1 scrub second.log | grep 'scrub 2/30'"#;
    sh(&scene, script);
    // The next round has begun by now.
    let gets = proxy.seen().into_iter().filter(|seen| seen.method == "GET" && seen.target.contains("/chunks/"));
    let mut counts = BTreeMap::<String, usize>::new();
    gets.take(60).for_each(|seen| *counts.entry(seen.target).or_default() += 1);
    assert_eq!(counts.len(), 60, "{counts:?}");
}

#[test]
fn damage_is_reported_until_a_check_finds_it_mended_and_garbage_is_deleted() {
    let mut scene = Scene::start("--inline-max 0");
    scene.mount("");
    scene.variables.push(("METRICS".into(), format!("127.0.0.1:{}/metrics", scene.cluster.node(1).admin_port)));
    let script = r#"
        echo right >$A/f; object=$(find $BUCKET -path '*/chunks/*' -type f); cp $object good
        mkdir m; holdfast mount m -d --log m.log; echo gone >m/g; holdfast umount m
        leaked=$(find $BUCKET -path '*/chunks/*_0_5'); name=${leaked##*/}; leaked=${leaked%/*}/$((${name%%_*} + 1))_0_5
        echo leak >$leaked; echo wrong >$object
        fails 1 holdfast upkeep --once; says '"/f" cannot be read'; [ ! -e $leaked ]
        holdfast fsck; is 'scrub["problem"] and not scrub["succeeded"] and fsck["succeeded"]' vol
        works curl -sf --noproxy '*' $METRICS; says 'check_failed{volume="vol",check="scrub"} 1'
        says 'check_failed{volume="vol",check="gc"} 0'; says 'check_timestamp_seconds{volume="vol",check="scrub"} 0'
        cp good $object; holdfast fsck --deep; is 'not scrub["problem"] and scrub["succeeded"]' vol
        sleep 1; holdfast backup --key key; fails 1 holdfast upkeep --once; says 'backups are encrypted'
        holdfast upkeep --once --key key; fails 2 holdfast upkeep --scrub-every 30"#;
    sh(&scene, script);
}

#[test]
fn a_block_that_its_writer_still_has_to_upload_is_no_damage() {
    let cache = holdfast_tests::process::scratch_dir("stage").display().to_string();
    let (scene, proxy) = behind_a_proxy(&["--writeback", "--stage-size", "64MiB", "--cache-dir", &cache]);
    proxy.inject("PUT", "/chunks/", Fault::Status(500), u32::MAX);
    sh(&scene, "head -c 300000 /dev/urandom >$A/f; soon fails 1 holdfast fsck; says 'may still be on the disk'");
    let heads = || proxy.seen().iter().filter(|seen| seen.method == "HEAD" && seen.target.contains("/chunks/")).count();
    let before = heads();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            holdfast_tests::process::wait_for("a second look", || (heads() >= before + 2).then_some(()));
            proxy.heal();
        });
        sh(&scene, "holdfast upkeep --once --exclude vol");
    });
}

#[test]
fn a_lifecycle_rule_that_is_added_later_is_reported_until_it_is_removed() {
    let (scene, proxy) = behind_a_proxy(&[]);
    proxy.inject("PUT", "", Fault::Receipt("x-amz-expiration", "rule-id=\"tidy\""), u32::MAX);
    sh(&scene, "echo 1 >$A/f; grep 'object_expiring_total 1' $A/.stats");
    for header in ["x-amz-expiration", "x-goog-expiration"] {
        proxy.inject("GET", "/chunks/", Fault::Receipt(header, "soon"), u32::MAX);
        sh(&scene, "works holdfast fsck; says lifecycle; works holdfast volumes; says 'far: fsck: a lifecycle rule'");
        proxy.heal();
        sh(&scene, "holdfast fsck; is 'not fsck[\"problem\"]' far");
    }
}

#[test]
fn no_volume_and_no_replica_begins_in_a_bucket_whose_rule_will_delete_it() {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    scene.use_store(&bucket.config.through(proxy.port));
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Expiration><Days>30</Days></Expiration></Rule>\
                 </LifecycleConfiguration>";
    proxy.inject("GET", "?lifecycle", Fault::Says(200, rules), u32::MAX);
    let script = r#"
        refuses() { fails 1 holdfast "$@" $FROM; says 'nothing was changed'; says --ignore-lifecycle-rules; }
        refuses format $cluster/new; fails 1 holdfast status $cluster/new
        refuses init data --dir home; test ! -e home
        refuses replica add far; refuses config
        holdfast format $cluster/new $FROM --ignore-lifecycle-rules; holdfast config $cluster/new --update-credentials
        holdfast replica add far $FROM --ignore-lifecycle-rules; holdfast replica add far $FROM --upload-limit 1M"#;
    sh(&scene, script);
}

#[test]
fn fsck_prints_the_rules_that_harm_blocks_or_backups_and_no_others() {
    let (scene, proxy) = behind_a_proxy(&[]);
    let expire = || "<Expiration><Days>7</Days></Expiration>".to_owned();
    let move_to = |class: &str| format!("<Transition><Days>7</Days><StorageClass>{class}</StorageClass></Transition>");
    for (prefix, action, check) in [
        ("", expire(), "says 'deletes objects'"),
        ("far-", move_to("DEEP_ARCHIVE"), "says 'archives objects'"),
        ("backup", expire(), "says 'archives backups'"),
        ("backup-mysql/", expire(), "if says lifecycle; then exit 1; fi"),
        ("", move_to("GLACIER_IR"), "if says lifecycle; then exit 1; fi"),
    ] {
        let rule = format!("<Rule><Prefix>{prefix}</Prefix><Status>Enabled</Status>{action}</Rule>");
        let rules = format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>");
        proxy.inject("GET", "?lifecycle", Fault::Says(200, rules.leak()), u32::MAX);
        sh(&scene, &format!("works holdfast fsck; {check}"));
        proxy.heal();
    }
}

#[test]
fn fsck_names_the_files_of_archived_objects() {
    let (scene, proxy) = behind_a_proxy(&[]);
    sh(&scene, "echo cold >$A/small; echo still warm >$A/large");
    proxy.set_foreign(&[Foreign::ListedAsArchived("_0_5")]);
    sh(&scene, "works holdfast fsck; says '1 object has the storage class of an archive'");
    proxy.inject("GET", "_0_5", Fault::Says(403, "<Error><Code>InvalidObjectState</Code></Error>"), u32::MAX);
    sh(&scene, "for how in '' --deep; do fails 1 holdfast fsck $how; says '(/small)'; says '1 object missing'; done");
    proxy.set_foreign(&[]);
    proxy.inject("GET", "_0_11", Fault::Says(409, "<Error><Code>BlobArchived</Code></Error>"), u32::MAX);
    sh(&scene, "fails 1 holdfast fsck; says 'it is archived'; says '2 objects missing'");
}
