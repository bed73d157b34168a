//! `holdfast destroy` leaves no backup, which would have all names and the small files.

use holdfast_tests::scene::Scene;

#[test]
fn the_backups_go_with_the_objects_unless_they_are_to_be_kept() {
    let script = r#"
        count() { find $BUCKET/backup-vol -type f ! -name .holdfast-volume | wc -l; }
        again() { holdfast format --bucket $BUCKET --no-sync; holdfast backup; }
        holdfast backup; holdfast backup --pin "$(holdfast backup --list | grep -oE '[0-9-]+T[0-9:]+Z' | head -1)"
        holdfast destroy --confirm vol; [ "$(count)" = 0 ]
        again; works holdfast destroy --confirm vol --keep-backups; says 'backups stay'; kept=$(count); [ $kept != 0 ]
        again; holdfast destroy --confirm vol; [ "$(count)" = $kept ]
        again; holdfast destroy --confirm vol --keep-objects; [ "$(count)" -gt $kept ]"#;
    Scene::start("").sh(script);
}
