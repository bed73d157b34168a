//! No reader names a time that its state does not have: with a healthy backup job, without one, and after an outage.

use super::undo::{FUNCTIONS, scene};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::process;
use holdfast_tests::scene::{OpenBucket, Scene};

/// `follow` starts a backup job, whose process is $job. `moment` prints the time, and waits until its second is over.
/// `shows TIME` exports the state of that time to the directory `past`.
const JOB: &str = r#"
    follow() {
        : >job.log
        setpriv --pdeathsig KILL holdfast backup --follow >job.log 2>&1 &
        job=$!
        until grep -q 'following all changes' job.log; do sleep 0.1; done
    }
    moment() { date -u +%FT%TZ; sleep 1; }
    shows() { rm -rf past; mkdir past; works holdfast export / --bucket ./past --at "$@"; }
    has_no_warning() { [ "$(grep -c warning said)" = 0 ]; }
    named() { sed -n "s/.* $1 it with --at \([^ ,]*\).*/\1/p" said; }
"#;

#[test]
fn a_time_has_all_work_that_was_synced_before_it_and_none_of_a_later_second() {
    scene("").sh(&format!(
        "{FUNCTIONS}{JOB}{}",
        r#"
        follow
        # The job writes every two seconds, so some of these times lie within an object.
        for round in 1 2 3; do
            echo $round >$H/f; sync $H/f; times[round]=$(moment)
        done
        echo junk | tee $H/junk >$H/f
        for round in 3 2 1; do
            works holdfast undo $H --at ${times[round]} --to $A/copy$round
            [ "$(ls $A/copy$round) $(cat $A/copy$round/f)" = "f $round" ]; says ${times[round]}
        done
        kill -9 $job
        "#
    ));
}

#[test]
fn an_idle_volume_has_no_gap_while_its_job_runs_or_after_the_job_has_ended() {
    scene("").sh(&format!(
        "{FUNCTIONS}{JOB}{}",
        r#"
        echo 1 >$H/f; follow; sleep 1
        idle=$(moment); objects=$(find $BUCKET/backup-vol | sort)
        shows $idle; says "as it was at $idle"; has_no_warning
        [ "$(find $BUCKET/backup-vol | sort)" = "$objects" ]
        works user holdfast undo $H --at $idle --dry-run; says "0 files and directories have changed since $idle"

        # The next job writes down how far a killed one had come, so a reader needs no cluster.
        kill -9 $job; wait $job || true; follow
        shows $idle --from-bucket $BUCKET; says "as it was at $idle"; has_no_warning

        idle=$(moment); kill $job; wait $job
        shows $idle --from-bucket $BUCKET; says "as it was at $idle"; has_no_warning
        works holdfast restore --as copy --bucket $BUCKET --storage file --at $idle; says "as it was at $idle"
        "#
    ));
}

#[test]
fn in_a_gap_undo_and_restore_refuse_and_other_readers_say_the_true_time() {
    scene("").sh(&format!(
        "{FUNCTIONS}{JOB}{}",
        r#"
        echo draft >$H/f; follow; kill -9 $job; wait $job || true; sleep 1
        echo good | tee $H/new >$H/f; lost=$(moment)
        echo bad >$H/f; follow

        fails 1 user holdfast undo $H --at $lost --yes; says "no backup has the state of $lost"
        [ "$(cat $H/f $H/new | xargs)" = 'bad good' ]
        before=$(named before); after=$(named after); [[ $before < $lost && $lost < $after ]]
        fails 1 holdfast restore --as copy --at $lost; says "--at $before"; says "--at $after"
        fails 1 holdfast status copy

        shows $lost; says "as it was at $before"; says 'warning: the last saved state'; grep draft past/home/f
        holdfast undo $H --at $before --to $A/before; [ "$(cat $A/before/*)" = draft ]
        works holdfast restore --as copy --at $before; says "as it was at $before"
        kill -9 $job; wait $job || true

        # After a disaster, nothing is known of the time after the last state.
        sleep 1; restore() { holdfast restore --bucket $BUCKET --storage file "$@"; }
        fails 1 restore --as late --at "$(moment)"; says 'the backups end before'
        restore --as late
        "#
    ));
}

#[test]
fn a_time_in_an_outage_of_the_store_is_restored_exactly() {
    let bucket = OpenBucket::start();
    let proxy = FaultyHttp::start(bucket.port, false);
    let mut scene = Scene::start("");
    scene.use_store(&bucket.config.clone().through(proxy.port));
    scene.meta = scene.cluster.meta("photos");
    scene.sh("holdfast format $FROM");
    scene.mount("");
    let outage = Fault::Status(503);
    proxy.inject("PUT", "/changes-", outage.clone(), u32::MAX);
    let script = r#"
        follow; echo 1 >$A/first
        until [ -e is-refused ]; do sleep 0.1; done
        echo 2 >$A/second; sync $A/second; during=$(moment)
        echo 3 >$A/third; touch is-written
        until [ "$(holdfast status | grep -oP '"followed_until": "\K[^"]*')" \> $during ]; do sleep 0.2; done
        works holdfast restore --as copy --at $during; says "as it was at $during, with 2 files"
        kill -9 $job"#;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            process::wait_for("a refused write", || (proxy.count(&outage) > 0).then_some(()));
            std::fs::write(scene.dir.join("is-refused"), "").expect("writes");
            process::wait_for("the files", || scene.dir.join("is-written").exists().then_some(()));
            proxy.heal();
        });
        scene.sh(&format!("{JOB}{script}"));
    });
}
