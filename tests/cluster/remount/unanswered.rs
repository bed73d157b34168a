//! A request that many processes of a mount have left unanswered fails, and the mount goes on.

use holdfast_tests::mount::Mount;
use holdfast_tests::scene::Scene;

/// A fifo in the place of the only object keeps a read of $B/file waiting. The remount keeps the keeper from giving the
/// mount up. The read fails earlier if a kill hits a thread that works on it.
const TEN_DEATHS: &str = r#"
object=$(find "$BUCKET" -path '*/chunks/*' -type f); mv "$object" saved; mkfifo "$object"
server() { grep -oP '"Pid": \K\d+' "$B/.jfs.config"; }
reads_fifo() { grep -qs wait_for_partner /proc/"$(server)"/task/*/wchan; }
dd if="$B/file" of=/dev/null bs=64k iflag=direct 2>said & reader=$!
for death in {1..10}; do
  until reads_fifo; do kill -0 $reader || break 2; sleep 0.05; done
  old=$(server); kill -KILL "$old"
  while [ "$(server)" = "$old" ]; do sleep 0.05; done
  [ "$death" != 5 ] || holdfast remount "$B"
done
if wait $reader; then exit 1; fi
says 'Input/output error'
until grep -q 'die with this request' "$B.log"; do sleep 0.05; done
mv "$object" fifo; mv saved "$object"; : <>fifo
cmp "$A/file" "$B/file"
"#;

#[test]
fn a_read_that_ten_dead_processes_have_left_unanswered_fails() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(r#"head -c 200000 /dev/urandom >data; cp data "$A/file""#);
    scene.mounts.push(Mount::start_lasting(&scene.meta, &[]));
    scene.sh(TEN_DEATHS);
}
