//! Other users cannot read a bucket that is a directory.

use holdfast_tests::scene::Scene;

const MODES: &str = r#"modes() { stat -c %a "$@" | xargs; }; umask 022"#;

#[test]
fn a_new_bucket_is_for_its_owner_or_for_the_group_of_a_set_group_id_parent() {
    let script = r#"
        holdfast backup; [ "$(modes $BUCKET/vol-* $BUCKET/backup-vol)" = '700 700' ]
        holdfast replica add far --bucket $PWD/far; [ "$(modes far far/*)" = '700 700 700' ]
        mkdir -m 2775 team; umask 002; holdfast format ${HOLDFAST_META%/*}/shared --bucket $PWD/team/objects
        [ "$(modes team/objects team/objects/*)" = '2770 2770' ]"#;
    Scene::start("").sh(&format!("{MODES}{script}"));
}

#[test]
fn upkeep_closes_an_open_bucket_unless_a_client_of_another_user_runs() {
    let script = r#"
        holdfast backup; holdfast replica add far --bucket $PWD/far
        chmod 755 $BUCKET $BUCKET/* far/*; folders=("$BUCKET"/* far/*)
        cp "$(command -v holdfast)" .; holdfast config --keep-changes 1h
        setpriv --reuid 65534 --regid 65534 --clear-groups --pdeathsig KILL ./holdfast watch >/dev/null &
        until holdfast status | grep "\"pid\": $!"; do kill -0 $!; sleep 0.1; done
        works holdfast upkeep --once --check-every 0; says 'stays open'
        [ "$(modes "${folders[@]}")" = '755 755 755 755' ]
        fails 1 holdfast doctor; says 'other users can read all files'; says 'chmod go= '
        kill $!; wait $! || true
        holdfast upkeep --once --check-every 0; [ "$(modes "${folders[@]}")" = '700 700 700 700' ]
        chmod 755 "${folders[@]}"; chown 1000 $BUCKET/vol-*; chmod g+s far
        holdfast upkeep --once --check-every 0; [ "$(modes "${folders[@]}")" = '700 700 750 750' ]
        [ "$(stat -c %u $BUCKET/backup-vol)" = 1000 ]"#;
    let mut scene = Scene::with_env(vec![("HOLDFAST_METAD_INSECURE".to_owned(), "true".to_owned())], "");
    scene.mount("");
    scene.sh(&format!("{MODES}{script}"));
}
