//! `holdfast doctor` names each fault with its remedy, and fails only if data or availability is at risk.

use super::page;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Ended, wait_for};
use holdfast_tests::scene::{OpenBucket, Scene};
use holdfast_tests::shim::Shim;
use holdfast_tests::tls::make_certificates;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;

/// Lines "severity: problem", without advice.
fn risks(ended: &Ended) -> Vec<String> {
    let report: Value = serde_json::from_str(&ended.stdout).expect(&ended.stderr);
    let findings = report["findings"].as_array().expect("a list");
    assert!(findings.iter().all(|finding| finding["remedy"] != ""), "{report}");
    let line = |finding: &Value| ["severity", "problem"].map(|key| finding[key].as_str().expect("text")).join(": ");
    let risks: Vec<_> = findings.iter().filter(|finding| finding["severity"] != "advice").map(line).collect();
    assert_eq!(ended.code, Some(i32::from(!risks.is_empty())), "{report}");
    risks
}

#[test]
fn doctor_names_each_fault_of_a_cluster_worst_first() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let volume = cluster.format("v");
    // With META as an argument, the commands of remedies would name the cluster, unlike those of the dashboard.
    let doctor = || {
        let mut command = process::command("holdfast");
        command.env("HOLDFAST_META", &volume).args(["doctor", "--json"]);
        process::run(command)
    };
    let worst_is = |start: &str| wait_for(start, || risks(&doctor()).first()?.starts_with(start).then_some(()));
    worst_is(r#"data-at-risk: volume "v" has no backup"#);
    cluster.holdfast(&["backup", &volume]).ok("backup");
    wait_for("health", || risks(&doctor()).is_empty().then_some(()));
    let dashboard = format!("http://127.0.0.1:{}/status.json", cluster.node(1).admin_port);
    let findings = |text: String| serde_json::from_str::<Value>(&text).expect("JSON")["findings"].clone();
    wait_for("the same advice", || (findings(page::get(&dashboard)) == findings(doctor().stdout)).then_some(()));

    let follower = cluster.follower();
    cluster.kill(follower);
    worst_is(&format!("availability-at-risk: the node at {}", cluster.node(follower).addr()));

    let mount = Mount::start(&volume);
    fs::write(mount.path("file"), vec![1; 200_000]).unwrap();
    let prefixes = fs::read_dir(cluster.bucket("v")).unwrap().map(|entry| entry.unwrap().path().join("chunks"));
    prefixes.filter(|blocks| blocks.exists()).for_each(|blocks| fs::remove_dir_all(blocks).unwrap());
    assert_eq!(cluster.holdfast(&["fsck", &volume]).code, Some(1));
    worst_is(r#"data-at-risk: this machine cannot read the data of volume "v""#);
    assert!(risks(&doctor())[1].starts_with(r#"data-at-risk: volume "v", fsck"#));

    for pid in [mount.keeper_pid(), mount.serving_pid()] {
        process::signal(pid, libc::SIGKILL);
    }
    worst_is("outage: the mount on");
    fs::remove_dir_all(cluster.bucket("v")).unwrap();
    worst_is(r#"outage: this machine cannot reach volume "v""#);
    cluster.running().into_iter().for_each(|id| cluster.kill(id));
    worst_is("outage: no node leads");
}

#[test]
fn without_a_node_doctor_checks_this_machine() {
    let dir = process::scratch_dir("doctor");
    let other = process::scratch_dir("doctor");
    [&dir, &other].into_iter().for_each(|dir| make_certificates(dir, &["127.0.0.1".to_owned()]));
    let doctor = |args: &[&str]| {
        let mut command = process::command("holdfast");
        command.current_dir(&dir).args(["doctor", "--json"]).args(args);
        risks(&process::run(command)).join("\n")
    };
    assert!(doctor(&[]).starts_with("outage: no cluster is configured"));

    let stopped = Cluster::prepare(Shape::any_size());
    let meta = stopped.meta("");
    let with_authority =
        |file: &str| doctor(&[&meta, "--tls-ca", file, "--tls-cert", "admin.pem", "--tls-key", "admin.key"]);
    assert!(with_authority("missing.pem").starts_with("outage: the TLS files cannot be used"));
    assert!(with_authority(&other.join("ca.pem").to_string_lossy()).starts_with("outage: this machine's certificate"));
    let found = with_authority("ca.pem");
    assert!(found.starts_with("outage: no node leads") && found.contains(&stopped.node(1).addr()), "{found}");
}

/// `finds KIND` and `lacks KIND` ask doctor. `cure KIND` runs the finding's command, which must end it.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true; cat ./*.log >&2 || true' EXIT
    soon() { for _ in $(seq 300); do "$@" && return; sleep 0.3; done 2>/dev/null; false; }
    meta=$HOLDFAST_META
    ask() { env -u HOLDFAST_META holdfast doctor $meta --json >report || true; cat report >&2; }
    finds() { ask; grep -q "\"kind\": \"$1\"" report; }
    lacks() { ! finds $1 && grep -q at_risk report; }
    cure() {
        finds $1
        line=$(python3 -c "import json
print(next(it['command'] for it in json.load(open('report'))['findings'] if it['kind'] == '$1'))")
        env -u HOLDFAST_META sh -ec "$line"; lacks $1
    }
"#;

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn doctor_finds_what_a_bucket_has_lost_and_its_commands_end_their_findings() {
    let mut scene = Scene::start("--inline-max 0 --capacity 1MiB");
    scene.mount("");
    let script = r#"
        head -c 1000000 /dev/urandom >$A/old; echo right >$A/new
        cure no-backup; cure no-trash; cure capacity-used
        works holdfast doctor; says 'Nothing is wrong'; test -z "$(find $BUCKET -name 'probe*')"
        for object in $BUCKET/*/chunks/*/*/*; do
            cp $object good; printf 'changed' | dd of=$object conv=notrunc; finds blocks-unreadable
            rm $object; finds blocks-unreadable; mv good $object
        done
        find $BUCKET -path '*/owner*' -type f -delete; cure owner-in-doubt
        for part in $BUCKET/backup-vol/*/part-*; do echo more >>$part; done; finds backup-unreadable
        rm -r $BUCKET/backup-vol/*; sleep 1; cure backup-unreadable
        holdfast fsck; cure check-fails; works holdfast doctor; says 'Nothing is wrong'"#;
    sh(&scene, script);
}

#[test]
fn doctor_finds_a_bucket_that_refuses_writes() {
    let scene = Scene::start("");
    let bucket = OpenBucket::start();
    let proxy = FaultyHttp::start(bucket.port, false);
    let flags = ["--option", "retry_deadline_ms=500"];
    bucket.config.through(proxy.port).format(&scene.cluster.meta("far"), &flags).ok("format");
    for refusal in ["<Error><Code>AccessDenied</Code></Error>", "<Error><Code>QuotaExceeded</Code></Error>"] {
        proxy.inject("PUT", "", Fault::Says(403, refusal), u32::MAX);
        sh(&scene, "finds bucket-unwritable");
        proxy.heal();
        sh(&scene, "soon lacks bucket-unwritable");
    }
}

#[test]
fn doctor_finds_a_cut_object_among_the_changes_of_a_backup_and_reads_each_one_once() {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    scene.meta = scene.cluster.meta("far");
    bucket.config.through(proxy.port).format(&scene.meta, &[]).ok("format");
    scene.variables.push(("OBJECTS".to_owned(), bucket.dir.display().to_string()));
    scene.mount("");
    let script = r#"
        has() { [ "$(find $OBJECTS -name "$1-*" | wc -l)" -ge $2 ]; }
        setpriv --pdeathsig KILL holdfast upkeep --exclude vol --check-every 0 >upkeep.log 2>&1 &
        soon has settings 1
        for count in 1 2; do touch $A/$count; soon has changes $count; done"#;
    sh(&scene, script);
    let reads_of_first = || {
        proxy.take_seen();
        sh(&scene, "lacks backup-unreadable");
        proxy
            .seen()
            .iter()
            .filter(|seen| seen.target.contains("/changes-") && seen.target.contains("-00000000_"))
            .count()
    };
    assert_eq!([reads_of_first(), reads_of_first()], [1, 0]);
    sh(&scene, "truncate -s 20 $OBJECTS/backup-far/*/changes-*-00000000_*; cure backup-unreadable");
}

#[test]
fn a_job_replaces_the_backup_that_doctor_has_found_damaged() {
    let mut scene = Scene::start("");
    scene.mount("");
    let script = r#"
        setpriv --pdeathsig KILL holdfast upkeep --check-every 0 >upkeep.log 2>&1 &
        has() { compgen -G "$BUCKET/backup-vol/*/$1*" && sleep 0.2; }
        soon has whole; touch $A/file; soon has changes
        truncate -s 20 $BUCKET/backup-vol/*/changes-*; finds backup-unreadable
        soon grep -q 'was damaged while it received changes; making a new backup' upkeep.log"#;
    sh(&scene, script);
}

#[test]
fn doctor_finds_a_replica_that_refuses_its_copier() {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    scene.use_store(&bucket.config.through(proxy.port));
    let add = "holdfast replica add far $FROM --option retry_deadline_ms=300";
    sh(&scene, &format!("{add}; holdfast backup --replica far; lacks replica-behind"));
    proxy.inject("PUT", "", Fault::DENIED, u32::MAX);
    sh(&scene, "fails 1 holdfast backup --replica far; finds replica-behind");
    proxy.heal();
    sh(&scene, "holdfast backup --replica far; lacks replica-behind");
}

#[test]
fn doctor_finds_the_replicas_and_the_snapshots_that_a_restore_has_dropped() {
    let mut scene = Scene::start("");
    scene.mount("");
    let script = r#"
        holdfast snapshot $A --label auto --keep 2
        for name in far gone; do holdfast replica add $name --bucket $PWD/$name; done
        holdfast backup; lacks snapshots-dropped"#;
    sh(&scene, script);
    scene.mounts.clear();
    let script = r#"
        soon holdfast destroy --keep-objects --confirm vol; holdfast restore --bucket $BUCKET --yes; holdfast backup
        lacks replica-promoted; finds snapshots-dropped; finds replica-dropped; grep -q 'no replica far since' report
        grep -q 'snapshot-keep 7 --snapshot-label auto' report
        holdfast replica remove gone; finds replica-dropped
        holdfast replica add other --bucket $PWD/far; lacks replica-dropped"#;
    sh(&scene, script);
    scene.mount("");
    sh(&scene, "sleep 1; holdfast snapshot $A --label auto --keep 2; lacks snapshots-dropped");
}

/// Loses the primary bucket, and restores the volume from the replica `far`.
const RESTORE_FROM_REPLICA: &str = r#"
    restore() { soon holdfast destroy --keep-objects --confirm vol; holdfast restore --bucket $1 --yes 2>restored; }
    holdfast replica add far --bucket $PWD/far; holdfast backup --replica far; lacks replica-promoted
    rm -r $BUCKET/*; restore $PWD/far; holdfast backup
"#;

#[test]
fn doctor_warns_of_the_only_copy_after_a_restore_from_a_replica_until_there_is_another() {
    let script = r#"
        fails 1 holdfast doctor; says 'has only one copy of its data'; says 'holdfast replica add vol NAME'
        finds replica-promoted; lacks replica-dropped; lacks one-copy
        grep -q 'replica far is now the only copy' restored
        mv far moved; restore $PWD/moved; finds replica-promoted; lacks replica-dropped
        holdfast replica add other --bucket $PWD/other; lacks replica-promoted; lacks replica-dropped"#;
    sh(&Scene::start(""), &format!("{RESTORE_FROM_REPLICA}{script}"));
}

#[test]
fn an_operator_may_accept_the_only_copy_after_a_restore_from_a_replica() {
    let script = r#"
        finds replica-promoted; works holdfast replica remove far; says 'so keep its data'
        lacks replica-promoted; works holdfast doctor"#;
    sh(&Scene::start(""), &format!("{RESTORE_FROM_REPLICA}{script}"));
}

#[test]
fn no_two_probes_write_the_same_key_and_refused_deletions_leave_one_object() {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    let proxy = FaultyHttp::start(bucket.port, false);
    let flags = ["--option", "retry_deadline_ms=300"];
    bucket.config.through(proxy.port).format(&scene.cluster.meta("far"), &flags).ok("format");
    scene.variables.push(("OBJECTS".to_owned(), bucket.dir.display().to_string()));
    proxy.take_seen();
    sh(&scene, "ask; ask; ask");
    let puts = proxy.seen().into_iter().filter(|seen| seen.method == "PUT" && seen.target.contains("/probe"));
    assert_eq!(puts.map(|seen| seen.target).collect::<BTreeSet<_>>().len(), 3);
    ["DELETE", "POST"].into_iter().for_each(|method| proxy.inject(method, "", Fault::DENIED, u32::MAX));
    sh(&scene, "ask; finds bucket-unwritable; [ $(find $OBJECTS/far-* -name 'probe-*' | wc -l) = 1 ]");
    proxy.heal();
    sh(&scene, "lacks bucket-unwritable; [ $(find $OBJECTS/far-* -name 'probe-*' | wc -l) = 0 ]");
}

#[test]
fn without_the_keys_doctor_does_not_say_that_nothing_is_wrong() {
    let mut scene = Scene::start("--inline-max 0 --encrypt-key key");
    scene.mount("--encrypt-key $DIR/key");
    let script = r#"
        echo secret >$A/f; holdfast backup --key key
        works holdfast doctor; says 'not checked: the data'; says 'not checked: the newest backup'
        if says 'Nothing is wrong'; then exit 1; fi
        works env HOLDFAST_ENCRYPT_KEY=key HOLDFAST_BACKUP_KEY=key holdfast doctor; says 'Nothing is wrong'
        works holdfast status; says '"encrypted": true'
        touch client.env; chmod 0 client.env
        fails 1 env -u HOLDFAST_META HOLDFAST_ENV_FILE=client.env \
            setpriv --bounding-set -dac_override,-dac_read_search holdfast doctor
        says 'you may not read client.env'; if says outage; then exit 1; fi"#;
    sh(&scene, script);
}

#[test]
fn doctor_names_a_clock_that_differs_from_that_of_the_cluster() {
    let mut scene = Scene::start("");
    let shim = Shim::new(&scene.dir, [1].into_iter());
    shim.set_clocks(1, -30_000_000_000, 1.0);
    scene.variables.push(("BEHIND".to_owned(), shim.env("1").map(|(name, value)| format!("{name}={value}")).join(" ")));
    sh(&scene, "holdfast backup; lacks clock; fails 1 env $BEHIND holdfast doctor; says 's behind the cluster'");
}

#[test]
fn each_change_of_the_findings_is_delivered_once_also_after_a_failed_command() {
    let script = r#"
        look() { holdfast doctor --state state --on-change "$1"; }
        look 'cat >mail'; grep 'has no backup' mail; look false
        holdfast backup; fails 1 look false; says 'tries it again'
        look 'cat >mail'; grep 'Nothing is wrong' mail; look false
        fails 2 holdfast doctor --on-change true"#;
    sh(&Scene::start(""), script);
}

#[test]
fn a_loss_that_upkeep_finds_starts_an_fsck_and_reaches_the_dashboard_and_the_metrics() {
    let mut scene = Scene::start("--inline-max 0");
    scene.mount("");
    scene.variables.push(("NODE".into(), format!("127.0.0.1:{}", scene.cluster.node(1).admin_port)));
    let script = r#"
        shows() { curl -sf --noproxy '*' $NODE/$1 >said && says "$2"; }
        echo data >$A/f; shows '' 'Not checked'; holdfast upkeep --once
        shows metrics 'probe_failed{volume="vol",step="blocks"} 0'; shows '' 'Nothing is wrong'
        find $BUCKET -type f ! -name .holdfast-volume -delete
        setpriv --pdeathsig KILL holdfast upkeep >upkeep.log 2>&1 &
        soon shows metrics 'check_failed{volume="vol",check="fsck"} 1'
        soon shows metrics 'probe_failed{volume="vol",step="blocks"} 1'; says 'step="owner"} 1'
        shows '' 'Upkeep cannot read the data of volume &quot;vol&quot;'
        says "process $!"; if says chunks/; then exit 1; fi
        works holdfast volumes; says 'vol: probe, blocks: object chunks/'"#;
    sh(&scene, script);
}
