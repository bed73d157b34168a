//! The lane of programs that exclude each other: by a lock file that its holder removes, and as LMDB does.

use crate::Work;
use crate::world::World;
use holdfast_tests::mount::Mount;

pub const LANE: &[Work] =
    &[("lock file", lock_file), ("lmdb", lmdb), ("fence", fence), ("killed waiter", killed_waiter), ("who", who)];

/// A waiter must see that its file is gone, also if the trash has it.
fn lock_file(world: &World, round: u64) {
    let script = "exec 3>$ONE/upkeep/lock; flock 3; rm $ONE/upkeep/lock; test $(stat -L -c %h /dev/fd/3) = 0";
    world.sh(round, script);
}

/// The shell keeps the open file of the killed process, and must not get its lock. Without `--foreground`,
/// timeout(1) does not wait for that process, which may then still take the lock.
fn killed_waiter(world: &World, round: u64) {
    let script = "exec 3>$ONE/upkeep/contested; flock 3; exec 4<$OTHER/upkeep/contested
        timeout --foreground -s KILL 1 flock 4 || flock -u 3
        flock $ONE/upkeep/contested rm $ONE/upkeep/contested";
    world.sh(round, script);
}

/// Other lanes kill and replace mounts, so some client may not answer.
fn who(world: &World, round: u64) {
    let script = r#"exec 3>$ONE/upkeep/asked; flock 3
        names_shell() { { holdfast who $OTHER/upkeep/asked --json || true; } | jq -e "any(.opens[]; .pid == $$) and .locks != []"; }
        until names_shell; do sleep 1; done; holdfast quota mine $ONE/upkeep; rm $ONE/upkeep/asked"#;
    world.sh(round, script);
}

const HOLDERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/cluster/locking/fence_holders.py");

/// A further mount is evicted. It fences the holders of its lock, and nobody else.
fn fence(world: &World, round: u64) {
    let dir = format!("fence-{round}");
    world.sh(round, &format!("mkdir $ONE/{dir}; sync $ONE"));
    let mount = Mount::start_as(&world.meta, &["--no-bgjob", "--subdir", &dir], |mut command| {
        command.envs(world.setup.is_encrypted.then(|| ("HOLDFAST_ENCRYPT_KEY", world.dir.join("key"))));
        command
    });
    world.sh(round, &format!("python3 {HOLDERS} holdfast $HOLDFAST_META {}", mount.dir.display()));
    drop(mount);
    world.sh(round, &format!("rm -r $ONE/{dir}"));
}

/// Writes one key to the database at its first path. Meanwhile another process is refused at the second one.
const TWO_WRITERS: &str = "
import lmdb, os, sys
def put(path):
    db = lmdb.open(path)
    with db.begin(write=True) as txn: txn.put(os.urandom(8), bytes(1))
    return db
written, tell = os.pipe()
if os.fork() == 0:
    os.close(tell); os.read(written, 1)
    try: put(sys.argv[2])
    except lmdb.Error as error: print(error)
else:
    db = put(sys.argv[1]); os.close(tell); os.wait(); print(db.stat())";

fn lmdb(world: &World, round: u64) {
    let script =
        format!("/usr/bin/python3 -c '{TWO_WRITERS}' {{$ONE,$OTHER}}/upkeep/lmdb-$N; rm -r $ONE/upkeep/lmdb-$N");
    let said = world.sh(round, &script);
    assert!(said.contains("Device or resource busy") && said.contains("'entries': 1}"), "{said}");
}
