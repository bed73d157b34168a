//! The programs of a run. Each has its own directory on the first mount, and checks in each round what it has written.
//! Mostly nobody else looks there, so that a mount with `--writeback` keeps the directory.

use crate::Work;
use crate::world::World;
use holdfast_tests::fs::Fs;
use holdfast_tests::fs::mount_fs::MountFs;
use holdfast_tests::model::hold::hold_against_model;
use std::fs;

pub const ALL: &[Work] = &[
    ("model", model),
    ("sqlite", sqlite),
    ("fio", fio),
    ("library", crate::library::run),
    ("old files", old_files),
    ("git", git),
    ("copies", copies),
    ("walks", walks),
    ("gateway", gateway),
];

const MODEL_STEPS: usize = 50;
const MODEL_BYTES: u64 = 300_000;
const ROWS: u64 = 2_000;
/// Transactions of a round. Each adds 1 to one row and takes 1 from another.
const TRANSFERS: u64 = 40;

/// What a database answers whenever it is whole, also after a power loss.
pub const CHECK_DATABASE: &str = "'pragma integrity_check; select count(*), sum(n) from t'";

pub fn assert_whole_database(said: &str) {
    assert_eq!(said.trim(), format!("ok\n{ROWS}|0"));
}

pub fn prepare(world: &World) {
    let limits = "holdfast quota set /work --capacity 50GiB; holdfast quota set --uid 0 --inodes 5000000";
    let limits = if world.setup.has_limits { limits } else { "" };
    let script = format!(
        "mkdir -p $A/work/{{model,sqlite,fio,old,git,copies,gateway}} $A/upkeep source old; {limits}
        sqlite3 $A/work/sqlite/db 'create table t(id integer primary key, n int, pad blob);
            insert into t select value, 0, randomblob(300) from generate_series(1, {ROWS})'
        git init -q $A/work/git
        mkdir source/below; seq 200000 >source/text; head -c 1500000 /dev/urandom >source/below/noise
        for i in $(seq 8); do head -c $((i * i * 300)) /dev/urandom >source/small$i; done
        ln -s text source/link; cp -a source $A/upkeep/still"
    );
    world.sh(0, &script);
}

/// Looks at everything once more on both mounts, past the kernel's cache.
pub fn check_all(world: &World) {
    for round in 0..2 {
        world.sh(round, "find $ONE/work/{sqlite,git} -type f -exec dd if={} iflag=nocache count=0 status=none ';'");
        assert_whole_database(&world.sh(round, &format!("sqlite3 $ONE/work/sqlite/db {CHECK_DATABASE}")));
        world.sh(round, "git -C $ONE/work/git fsck --strict; diff -r source $ONE/upkeep/still");
        world.sh(round, "dd if=$ONE/work/fio/file iflag=direct bs=1M status=none | cmp - $OTHER/work/fio/file");
    }
    for mount in &world.mounts {
        let log = mount.log_text();
        let errors: Vec<_> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
        assert!(errors.is_empty(), "{errors:#?}");
    }
}

/// Every third round, the second mount takes part.
fn model(world: &World, round: u64) {
    let name = format!("work/model/{round}");
    fs::create_dir(world.mounts[0].path(&name)).expect("makes");
    let views = &world.mounts[..if round % 3 == 2 { 2 } else { 1 }];
    let views: Vec<MountFs> = views.iter().map(|mount| MountFs::new(&mount.path(&name))).collect();
    views[0].chmod("", 0o755).expect("chmod");
    let reals: Vec<&dyn Fs> = views.iter().map(|view| view as &dyn Fs).collect();
    hold_against_model(world.setup.seed << 32 | round, MODEL_STEPS, MODEL_BYTES, &reals);
    drop(views);
    fs::remove_dir_all(world.mounts[0].path(&name)).expect("removes");
}

fn sqlite(world: &World, round: u64) {
    let mode = ["wal", "wal", "delete"][round as usize % 3];
    let script = format!(
        "db=$A/work/sqlite/db
        {{
            echo 'pragma journal_mode={mode}; pragma synchronous=normal; pragma wal_autocheckpoint=30;'
            for i in $(seq {TRANSFERS}); do
                echo \"begin; update t set n=n+1, pad=randomblob(300) where id=$((RANDOM % {ROWS} + 1));\"
                echo \"update t set n=n-1 where id=$((RANDOM % {ROWS} + 1)); commit;\"
            done
        }} 2>/dev/null | sqlite3 -bail $db >/dev/null
        dd if=$db iflag=nocache count=0 status=none
        sqlite3 $db {CHECK_DATABASE}"
    );
    assert_whole_database(&world.sh(round, &script));
}

/// Overwrites a new file at random, and reads it again after the background jobs have had time for it.
fn fio(world: &World, round: u64) {
    let script = "
        fio=\"fio --name=$N --filename=$A/work/fio/file --size=3m --direct=1 --rw=randwrite --bsrange=4k-128k
            --randseed=$N --verify=crc32c --verify_fatal=1 --verify_state_save=0 --fsync=16 --output=fio.log\"
        rm -f $A/work/fio/file; head -c 3M /dev/zero >$A/work/fio/file
        $fio
        for i in 1 2 3; do sleep 1; touch $A/work/fio/busy; $fio --verify_only; done";
    world.sh(round, script);
}

/// Files that are written once, and read for so long that compaction moves them and no backup keeps their old objects.
fn old_files(world: &World, round: u64) {
    let script = "
        head -c 300K /dev/urandom >old/$N; cp old/$N $A/work/old/$N
        dd if=old/$N of=$A/work/old/$N bs=100K count=1 conv=notrunc status=none
        rm -f {old,$A/work/old}/$((N - 24)); sleep 0.5
        cd old; for name in *; do dd if=$A/work/old/$name iflag=direct bs=1M status=none; done | cmp - <(cat *)";
    world.sh(round, script);
}

fn git(world: &World, round: u64) {
    let script = "
        cd $A/work/git; git='git -c user.name=a -c user.email=a@example.org'
        mkdir -p d$((N % 3)); for i in 1 2 3 4; do seq $N $((N + i * i * 1500)) >d$((N % 3))/f$i; done
        git add .; $git commit -qm $N
        if ((N % 3 == 2)); then git gc -q --prune=now; fi
        git fsck --strict; test -z \"$(git status --porcelain)\"";
    world.sh(round, script);
}

/// The second mount reads a quiet tree ahead, and must then see a change in it.
fn walks(world: &World, round: u64) {
    let script = "
        tree=work/walk$N; mkdir -p $A/$tree/{1..4}; for file in $A/$tree/{1..4}/{1..8}; do echo $file >$file; done
        sync $A/$tree; ls -l $B/$tree >/dev/null; sleep 2; diff -r $A/$tree $B/$tree
        echo new >$A/$tree/4/8; diff -r $A/$tree $B/$tree; rm -r $A/$tree";
    world.sh(round, script);
}

/// New files are staged, and the second mount reads them at once. `cp` within a mount shares slices.
fn copies(world: &World, round: u64) {
    let script = "
        to=$A/work/copies/$N; cp -a source $to; cp $to/text $to/shared
        echo appended >>$to/shared; diff -r source/below $B/work/copies/$N/below
        rm $to/text; sleep 1
        { cat source/text; echo appended; } | cmp - <(dd if=$to/shared iflag=direct bs=1M status=none)
        rm -r $to";
    world.sh(round, script);
}

/// Objects are read as files, and files as objects.
fn gateway(world: &World, round: u64) {
    let (key, text) = (format!("work/gateway/{}", round % 4), format!("{round} ").repeat(7 << (round % 15)));
    let body = world.dir.join("body");
    fs::write(&body, &text).expect("writes");
    world.gateway.ask(&format!("PUT /{key}"), &["--upload-file", &body.to_string_lossy()]).is(200);
    let mount = &world.mounts[round as usize % 2];
    assert!(fs::read_to_string(mount.path(&key)).expect("reads") == text, "{key} differs on the mount");
    fs::write(mount.path(&key), text.repeat(2)).expect("writes");
    assert!(world.gateway.ask(&format!("GET /{key}"), &[]).is(200).body == text.repeat(2), "{key} differs");
    std::thread::sleep(std::time::Duration::from_millis(300));
}
