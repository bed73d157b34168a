//! A user who cannot read client.env sees her quotas and her requests, and is told why other commands fail.

use crate::security::renewal::Site;
use holdfast_tests::scene::Scene;

const ANN: &str = "ann='setpriv --reuid 4001 --regid 4001 --groups 4002'\n";

#[test]
fn a_user_sees_her_own_quotas_and_no_others() {
    let mut scene = Scene::start("");
    scene.mount("-o allow_other");
    let script = r#"
        mkdir -p $A/team/ann; chown 4001 $A/team/ann
        mine() { (cd $A/team/ann; $ann env -u HOLDFAST_META holdfast quota mine "$@"); }
        works mine; says 'no quota limits you'
        holdfast quota set /team --capacity 1G; holdfast quota set --uid 4001 --capacity 100M
        holdfast quota set --gid 4002 --inodes 50; holdfast quota set --uid 4003 --inodes 5
        (cd $A/team/ann; $ann truncate -s 3M file)
        works mine; says 'user 4001: 3.0 MiB of 100.0 MiB, 2 files'; says 'group 4002: 0 B, 0 of 50'
        says "$A/team: 3.0 MiB of 1.0 GiB"
        mine file --json | jq -e '[.quotas[] | .uid // .gid // .used_bytes] == [3145728, 4001, 4002]'"#;
    scene.sh(&format!("{ANN}{script}"));
}

#[test]
fn a_user_profiles_only_her_own_processes_also_across_a_remount() {
    let mut scene = Scene::start("");
    scene.mount("-o allow_other");
    let script = r#"
        trap 'kill -9 $(jobs -p)' EXIT; here=$PWD; cd $A; chmod 777 .
        bash -c 'while mkdir root; do rmdir root; sleep 0.02; done' &
        $ann bash -c 'while ln -s to link; do rm link; sleep 0.02; done' &
        ops() { "$@" holdfast profile . --json -n 1 -i 0.5 | jq -r '.requests[].op'; }
        until ops $ann | tee -a $here/seen | grep symlink; do :; done
        until ops env | grep mkdir; do :; done
        $ann cat .jfs.ownlog >$here/log &
        until grep -q symlink $here/log; do sleep 0.1; done
        holdfast remount $A; lines=$(grep -c symlink $here/log)
        until [ $(grep -c symlink $here/log) -gt $((lines + 20)) ]; do sleep 0.1; done
        [ $(cat $here/{seen,log} | grep -cE 'mkdir|uid:0,') = 0 ]"#;
    scene.sh(&format!("{ANN}{script}"));
}

#[test]
fn a_user_without_the_certificate_is_not_told_that_the_nodes_are_down() {
    let site = Site::start(1);
    let _mount = site.mount("client", &["-o", "allow_other"]);
    let script = r#"
        M=$(realpath client/mnt); : >closed.env; chmod 600 closed.env
        url=$(findmnt -no SOURCE $M)
        refused() {
            fails 1 env -i PATH=$PATH HOLDFAST_ENV_FILE=$PWD/closed.env $ann holdfast "$@"
            says 'you may not read'; [ $(grep -c 'running?' said) = 0 ]
        }
        refused status; refused usage vol; refused quota list $M; refused cluster status $url"#;
    site.sh(&format!("{ANN}{script}"));
}
