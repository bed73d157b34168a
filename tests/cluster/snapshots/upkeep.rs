//! Schedules of snapshots are settings of a volume. Upkeep runs them without a mount, and a restore keeps them.

use holdfast_tests::scene::Scene;

/// The periods of `yearly` are so long that no test sees two of them.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT
    soon() { for _ in $(seq 400); do "$@" && return; sleep 0.3; done 2>/dev/null; false; }
    upkeep='holdfast upkeep --check-every 0 --scrub-every 0'
    yearly() { holdfast config --snapshot-every 366d --snapshot-label yearly "$@"; }
    count() { ls $1/.snapshots | grep -c -- "$2" || true; }
    stopped() { { holdfast doctor --json || true; } | jq -er '.findings[] | select(.kind | test("snapshots")) | .problem'; }
"#;

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn upkeep_takes_one_snapshot_in_each_period_and_keeps_the_newest() {
    let mut scene = Scene::start("");
    scene.mount("");
    let script = r#"
        mkdir $A/home; echo old >$A/home/f; holdfast snapshot $A/home --label auto
        yearly --snapshot-keep 1 | jq -e .changed; yearly --snapshot-keep 1 | jq -e '.changed == false'
        holdfast config --snapshot-dir $A/home --snapshot-every 1s --snapshot-keep 2 |
            jq -e '.snapshot_schedules[1] == {path: "/home", label: "every-1s", every_seconds: 1, keep: 2}'
        setpriv --pdeathsig KILL $upkeep >log &
        has_made() { [ $(grep -c 'made every-1s' log) -ge $1 ]; }
        soon has_made 3; echo new >$A/home/f; soon has_made $(($(grep -c 'made every-1s' log) + 3))
        kill $!; wait $!; $upkeep --once
        [ "$(cat $A/home/.snapshots/every-1s-*/f | xargs)" = 'new new' ]; [ $(count $A/home auto) = 1 ]
        [ "$(cat $A/.snapshots/yearly-*/home/f)" = old ]; [ "$(ls -A $A)" = home ]
        holdfast status | jq -e '.snapshot_schedules | all(.succeeded and .problem == null)'

        holdfast config --snapshot-dir home/ --snapshot-every 0 | jq -e '[.snapshot_schedules[].path] == ["/"]'
        [ $(count $A/home every-1s) = 2 ]
        fails 2 yearly; says 'needs --snapshot-keep'
        fails 1 yearly --snapshot-keep 1 --snapshot-dir /missing; says 'no directory /missing'"#;
    sh(&scene, script);
}

#[test]
fn no_user_stops_a_schedule_and_a_failure_is_reported_and_removes_nothing() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.variables.push(("DASHBOARD".into(), format!("127.0.0.1:{}", scene.cluster.node(1).admin_port)));
    let script = r#"
        mkdir $A/{link,taken,secret,elsewhere}; ln -s ../elsewhere $A/link/.snapshots; echo data >$A/secret/f
        for dir in taken secret; do
            mkdir $A/$dir/.snapshots; holdfast clone --read-only $A/elsewhere $A/$dir/.snapshots/yearly-2001-01-01T000000Z
        done
        chown 4001 $A/taken/.snapshots; holdfast quota set /secret/.snapshots --inodes 1
        for dir in link taken secret; do yearly --snapshot-keep 1 --snapshot-dir /$dir; done
        fails 1 $upkeep --once
        [ -z "$(ls -A $A/elsewhere)" ]; [ $(count $A/link yearly) = 1 ]; test -L $A/link/.snapshots.moved-*
        [ "$(stat -c %u $A/taken/.snapshots) $(count $A/taken yearly) $(count $A/taken yearly-2001)" = '0 1 0' ]
        [ $(count $A/secret yearly-2001) = 1 ]; works stopped; says 'snapshots yearly of /secret: no space'
        curl -sf --noproxy '*' $DASHBOARD/{status.json,metrics} >said
        says snapshots-stopped; says 'schedules_stopped{volume="vol"} 1'; [ $(grep -c /secret said) = 0 ]
        holdfast quota remove /secret/.snapshots; $upkeep --once
        [ $(count $A/secret yearly-2001) = 0 ]; fails 4 stopped"#;
    sh(&scene, script);
}

#[test]
fn a_restore_brings_the_schedules_and_the_limit_of_the_trash_back_but_a_copy_gets_no_schedule() {
    let mut scene = Scene::start("");
    let script = r#"
        holdfast config --trash-size 1G --snapshot-every 1s --snapshot-keep 5; $upkeep --once; holdfast backup
        holdfast restore --as copy; holdfast config copy | jq -e '.snapshot_schedules == []'
        holdfast destroy copy --confirm copy
        soon holdfast destroy --keep-objects --confirm vol; holdfast restore --bucket $BUCKET --yes
        holdfast config | jq -e '.trash_bytes_max == 1073741824'; fails 4 stopped; sleep 1; $upkeep --once"#;
    sh(&scene, script);
    scene.mount("");
    sh(&scene, "[ $(count $A every-1s) = 2 ]");
}
