//! SQLite in its default mode, from several machines at once.

use holdfast_tests::scene::Scene;

/// Each transaction reads the counter and writes the next value, so a stale page loses an increment.
const WRITERS: &str = r#"
sqlite3 "$A/db" 'create table counter(n); insert into counter values(0); create table log(n unique)'
count_up() {
  for _ in {1..15}; do
    echo 'begin immediate; update counter set n = n + 1; insert into log select n from counter; commit;'
  done | sqlite3 -bail -cmd '.timeout 200000' "$1/db"
}
writers=()
for mount in "$A" "$B" "$A" "$B"; do count_up "$mount" & writers+=($!); done
for writer in "${writers[@]}"; do wait "$writer"; done
sqlite3 "$B/db" 'pragma journal_mode; select n from counter; select count(*) from log; pragma integrity_check'
"#;

#[test]
fn writers_on_two_machines_lose_no_transaction() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mount("");
    assert_eq!(scene.sh(WRITERS).stdout, "delete\n60\n60\nok\n");
}
