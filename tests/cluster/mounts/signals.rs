//! Signals while the cluster or the store is away, and signals that crash the server.

use holdfast_tests::mount::Mount;
use holdfast_tests::scene::Scene;

const CALLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/mounts/signals.py");

/// Puts a fifo in the place of the only object. A read of $B/file then waits for the store.
const STALL_STORE: &str = r#"
head -c 200000 /dev/urandom >data; cp data $A/file
object=$(find $BUCKET -path '*/chunks/*' -type f); mv $object saved; mkfifo $object
server() { pgrep -n -P $keeper -f -- --keeper=; }
reads_fifo() { grep -qs wait_for_partner /proc/"$(server)"/task/*/wchan; }
"#;

fn run_calls(flags: &str) {
    let mut scene = Scene::start("");
    scene.mount(flags);
    scene.mount("");
    scene.sh(&format!("python3 {CALLS} $A $B {}", scene.cluster.pid(1).expect("it runs")));
}

#[test]
fn a_fatal_signal_ends_each_call_in_an_outage_and_other_signals_end_only_waits_for_locks() {
    run_calls("");
}

/// The kernel sends no lookup first, so the calls wait in their mutations.
#[test]
fn the_mutations_of_killed_programs_happen_once_and_the_kernel_learns_of_them() {
    run_calls("--attr-cache 600 --entry-cache 600");
}

fn with_stalled_store(script: &str) {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.mounts.push(Mount::start_lasting(&scene.meta, &[]));
    scene.sh(&format!("keeper={}{STALL_STORE}{script}", scene.mounts[1].keeper_pid()));
}

#[test]
fn a_direct_read_ends_with_its_program_while_the_store_is_away() {
    with_stalled_store(
        "dd if=$B/file of=/dev/null bs=64k iflag=direct & until reads_fifo; do sleep 0.1; done
        kill $!; fails 143 wait $!
        fails 1 grep 'an operation failed' $B.log
        mv $object fifo; mv saved $object; : <>fifo",
    );
}

/// Each new server drops the file's pages, and that thread waits for the read.
#[test]
fn a_server_that_crashes_while_a_thread_waits_for_a_page_is_replaced() {
    with_stalled_store(
        r#"cmp data $B/file &
        for signal in KILL ABRT SEGV; do
          until reads_fifo; do sleep 0.1; done
          sleep 3; old=$(server)
          [ $signal != SEGV ] || mv saved $object
          kill -$signal $old
          while [ "$(server)" = $old ]; do sleep 0.1; done
        done
        wait $!"#,
    );
}
