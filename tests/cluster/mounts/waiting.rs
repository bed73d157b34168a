//! While calls wait in an outage, the mount can be inspected, says what it waits for, and can be ended.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process;
use holdfast_tests::scene::Scene;

/// `leave_unsaved` takes the store away, and leaves `data` in $A/f as a killed writer does.
const FUNCTIONS: &str = r#"
soon() { until "$@"; do sleep 0.05; done; }
logged() { grep -qF -- "$1" $A.log; }
reports() { holdfast stats $A -n1 -i0.1 | grep "waiting for the $1"; }
is_gone() { ! grep -qs . /proc/$1/cmdline; }
is_unmounted() { ! grep -qF " $A " /proc/self/mounts; }
start_writer() { mv $BUCKET away; cp data $A/f & writer=$!; soon reports 'object store'; }
leave_unsaved() { start_writer; kill -9 $writer; fails 137 wait $writer; }
head -c 1M /dev/urandom >data
"#;

/// $A has these flags. Scripts also get the ids of $NODE, and of the $KEEPER and the first $SERVER of $A.
fn run(flags: &[&str], script: &str) {
    let mut scene = Scene::start("");
    let mount = Mount::start_lasting(&scene.meta, flags);
    let node = scene.cluster.pid(1).expect("runs");
    let pids = [("NODE", node), ("KEEPER", mount.keeper_pid()), ("SERVER", mount.serving_pid())];
    scene.variables.extend(pids.map(|(name, pid)| (name.to_owned(), pid.to_string())));
    scene.mounts.push(mount);
    scene.mount("");
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn df_and_the_internal_files_answer_without_the_cluster_also_in_the_next_process() {
    run(
        &[],
        r#"as_other() { setpriv --reuid 1000 --regid 1000 --clear-groups "$@"; }
        cp data $A/f; echo mine >$A/.config; setfacl -m u:1000:rx,o::- $A
        (cd $A; as_other cat .stats >/dev/null)
        df $A >before
        holdfast remount $A
        kill -STOP $NODE; soon eval 'df $A >during; reports "metadata cluster"'
        cmp before during
        (cd $A; as_other cat .stats) | grep cluster_wait_seconds
        fails 124 timeout 0.5 cat $A/.config
        kill -CONT $NODE; soon logged 'the wait for the metadata cluster is over'
        [ $(grep -c 'calls are waiting for the metadata cluster' $A.log) = 1 ]
        chmod 711 $B; soon eval '[ $(stat -c %a $A) = 711 ]'"#,
    );
}

#[test]
fn without_a_quorum_ctrl_c_ends_ls_and_a_new_touch_and_doctor_names_the_wait() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let meta = cluster.format("v");
    let mounts = vec![Mount::start(&meta)];
    let leader = cluster.leader();
    cluster.ids().into_iter().filter(|id| *id != leader).for_each(|id| cluster.kill(id));
    let scene = Scene { mounts, cluster, meta, dir: process::scratch_dir("scene"), variables: Vec::new() };
    scene.sh(&format!(
        r#"{FUNCTIONS}
        soon eval 'df $A; reports "metadata cluster"'
        fails 124 timeout -s INT 0.5 ls $A
        fails 124 timeout -s INT 0.5 touch $A/new
        fails 1 holdfast doctor; says "the mount on $A has been waiting for the metadata cluster"
        holdfast umount $A"#
    ));
}

#[test]
fn umount_waits_for_the_store_and_says_so() {
    run(
        &[],
        r#"leave_unsaved; df $A
        soon eval 'holdfast status | grep "\"operations\": *1"'
        holdfast umount $A 2>told & umount=$!
        soon grep 'waiting for the object store' told
        mv away $BUCKET; wait $umount
        cmp data $B/f; logged clean=true"#,
    );
}

#[test]
fn a_forced_unmount_releases_a_writer_and_reports_its_data() {
    run(
        &[],
        r#"start_writer
        fails 1 holdfast umount --force $A; says '1.0 MiB written to 1 file are lost'
        fails 1 wait $writer; logged clean=false"#,
    );
}

#[test]
fn a_forced_unmount_ends_the_wait_of_an_earlier_unmount() {
    run(
        &[],
        r#"leave_unsaved
        holdfast umount $A 2>told & umount=$!
        soon grep 'waiting for the object store' told
        fails 1 holdfast umount --force $A; says 'written to 1 file are lost'
        fails 1 wait $umount; grep 'written to 1 file are lost' told"#,
    );
}

#[test]
fn sigterm_ends_a_mount_in_an_outage_and_releases_its_writer() {
    run(
        &["--stop-timeout", "1"],
        r#"start_writer; kill -STOP $NODE
        kill $KEEPER; fails 1 wait $writer; soon is_gone $KEEPER
        kill -CONT $NODE
        is_unmounted; logged 'written to 1 file are lost'"#,
    );
}

/// The server dies with unsaved data, and its successor waits for the cluster.
const DEATH: &str = "leave_unsaved; kill -STOP $NODE; kill -9 $SERVER
    soon logged 'a new process needs it'
    stat $A/f >/dev/null & reader=$!
";

#[test]
fn a_server_that_dies_in_an_outage_is_replaced_afterwards() {
    let script = "mv away $BUCKET; kill -CONT $NODE; wait $reader; holdfast umount $A; cmp data $B/f";
    run(&[], &format!("{DEATH}{script}"));
}

#[test]
fn a_forced_unmount_ends_a_mount_that_no_process_serves() {
    let script = "fails 1 holdfast umount --force $A; says 'unsaved data is lost: 1'
        fails 1 wait $reader; is_gone $KEEPER; kill -CONT $NODE";
    run(&[], &format!("{DEATH}{script}"));
}

#[test]
fn sigterm_ends_a_mount_that_no_process_serves() {
    let script = "kill $KEEPER; fails 1 wait $reader; soon is_gone $KEEPER; kill -CONT $NODE
        is_unmounted; logged 'unsaved data is lost: 1'";
    run(&["--stop-timeout", "1"], &format!("{DEATH}{script}"));
}

#[test]
fn a_remount_works_without_the_store_and_is_refused_without_the_cluster() {
    run(
        &[],
        r#"start_writer; holdfast remount $A
        kill -STOP $NODE; mv away $BUCKET
        fails 1 holdfast remount $A --connect-timeout 1; says 'metadata cluster'
        kill -CONT $NODE; wait $writer; cmp data $B/f"#,
    );
}

/// The old server is stopped while the new one joins the cluster. On a busy machine, the remount may be refused.
#[test]
fn no_call_fails_if_the_cluster_goes_away_during_a_remount() {
    run(
        &[],
        r#"start_writer
        printf '#!/bin/sh\nkill -STOP %s; touch %s/started; exec %s "$@"\n' $SERVER $PWD $(command -v holdfast) >next
        chmod +x next
        holdfast remount $A --program next & remount=$!
        soon test -e started; sleep 1
        kill -STOP $NODE; mv away $BUCKET; kill -CONT $SERVER
        soon eval 'is_gone $SERVER || is_gone $remount'
        kill -CONT $NODE; wait $remount || logged 'a remount has failed'
        wait $writer; cmp data $B/f"#,
    );
}
