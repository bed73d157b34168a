//! An idle volume costs few requests, and its backups keep all promises. idle.sh has the commands.

use crate::{play, scene};
use holdfast_tests::faulty_http::FaultyHttp;

const FUNCTIONS: &str = ". $TESTS/replica/owners.sh; . $TESTS/replica/history.sh; . $TESTS/replica/idle.sh";

macro_rules! scenes {
    ($(fn $name:ident();)*) => {$(
        #[test]
        fn $name() {
            play(&scene(), &format!("{FUNCTIONS}; {}", stringify!($name)));
        }
    )*};
}

scenes! {
    fn only_a_change_or_damage_causes_a_new_backup();
    fn an_idle_volume_frees_what_has_expired_and_keeps_its_pins();
    fn changes_wait_for_the_interval_but_not_for_a_stop();
    fn an_interval_hides_no_backup_by_hand();
    fn a_wait_for_the_replica_includes_its_pins();
}

#[test]
fn idle_hours_list_no_blocks_and_read_no_old_manifests() {
    let scene = scene();
    let (_, url) = scene.variables.iter().find(|(name, _)| name == "S3").expect("a server");
    let port = url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("its port");
    let proxy = FaultyHttp::start(port, false);
    let place = format!("--storage s3 --bucket http://127.0.0.1:{}/far-bucket", proxy.port);
    play(&scene, &format!("{FUNCTIONS}; idle_hours {place}"));
    let seen = proxy.seen();
    let mut blocks_listed = seen.iter().enumerate().filter(|(_, it)| it.target.contains("chunks"));
    let (listed, _) = blocks_listed.next_back().expect("the first pass lists");
    let stamps: Vec<usize> = (listed..seen.len()).filter(|at| seen[*at].target.contains("/changes-")).collect();
    let [.., from, to] = stamps[..] else { panic!("no idle hour: {seen:#?}") };
    // The looks at the marker depend on real time.
    let hour: Vec<_> = seen[from..to].iter().filter(|it| it.method != "HEAD").collect();
    assert_eq!(hour.len(), 3, "a stamp, a listing of its backup, and its manifest: {hour:#?}");
}
