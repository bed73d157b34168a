//! Copies of a process: forked workers, a volume that a child has inherited, and a session that goes on twice, as after
//! the snapshot of a virtual machine. No copy gets another's identity or answer.

use holdfast_blocks::codec::cipher::fresh_salt;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::requests::session::Opener;
use holdfast_meta::url::MetaUrl;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_notes::Notes;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use holdfast_tests::{process, shared};
use holdfast_volume::{Error, OpenOptions, Options, Volume};
use std::fs;
use std::io::SeekFrom;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::runtime::Runtime;

/// Runs `work` in a child, which is killed if it hangs.
fn fork(work: impl FnOnce()) -> libc::pid_t {
    // SAFETY: the child only runs `work`, and ends without the exit handlers of the test program.
    unsafe {
        let pid = libc::fork();
        assert!(pid >= 0, "fork");
        if pid == 0 {
            libc::alarm(120);
            libc::_exit(catch_unwind(AssertUnwindSafe(work)).is_err().into());
        }
        pid
    }
}

fn join(child: libc::pid_t) {
    let mut status = 0;
    // SAFETY: `status` outlives the call.
    assert_eq!(unsafe { libc::waitpid(child, &mut status, 0) }, child);
    assert_eq!(status, 0, "the child has failed");
}

fn with_volume<T>(url: &str, work: impl AsyncFnOnce(&Volume) -> Result<T, Error>) -> T {
    Runtime::new().expect("a runtime").block_on(async {
        let volume = Volume::open(Options::new(url).expect("a URL")).await.expect("opens");
        let result = work(&volume).await.expect("works");
        volume.close().await.expect("closes");
        result
    })
}

#[test]
fn each_forked_worker_keeps_its_file() {
    let (url, mount) = shared::own_volume();
    with_volume(&url, async |volume| volume.create_dir("work").await);
    let write = |worker: u8| {
        with_volume(&url, async |volume| volume.write(format!("work/{worker}"), vec![worker; 1 << 20]).await)
    };
    [1, 2, 3, 4].map(|worker| fork(|| write(worker))).into_iter().for_each(join);
    for worker in 1..=4 {
        assert!(fs::read(mount.path(&format!("work/{worker}"))).expect("reads") == vec![worker; 1 << 20]);
    }
}

#[test]
fn a_child_draws_other_salts_than_its_parent() {
    let file = process::scratch_dir("salts").join("child");
    let before = fresh_salt();
    join(fork(|| fs::write(&file, fresh_salt()).expect("writes")));
    let of_child = fs::read(&file).expect("reads");
    assert!(of_child != fresh_salt() && of_child != before);
}

#[test]
fn an_inherited_volume_and_its_files_fail_and_the_parent_goes_on() {
    let (url, mount) = shared::own_volume();
    let runtime = Runtime::new().expect("a runtime");
    let mut opened = runtime.block_on(async {
        let volume = Volume::open(Options::new(&url).expect("a URL")).await.expect("opens");
        let options = OpenOptions::new().read(true).write(true).create(true);
        let mut file = volume.open_with("file", options).await.expect("creates");
        file.write_all(b"unsaved").await.expect("writes");
        let listing = volume.read_dir("").await.expect("lists");
        Some((volume.create("dropped").await.expect("creates"), file, listing, volume))
    });
    join(fork(|| {
        let (dropped, mut file, mut listing, volume) = opened.take().expect("inherited");
        Runtime::new().expect("a runtime").block_on(async {
            let of_stream = |result: std::io::Result<()>| result.map_err(|error| error.downcast().expect("ours"));
            let results = [
                volume.write("other", "x").await,
                volume.metadata("file").await.map(drop),
                volume.sync().await,
                listing.next_entry().await.map(drop),
                file.write_at(0, "child").await,
                file.read_at(0, 1).await.map(drop),
                file.sync().await,
                of_stream(file.write_all(b"child").await),
                of_stream(file.flush().await),
                of_stream(file.read_u8().await.map(drop)),
                of_stream(file.seek(SeekFrom::End(0)).await.map(drop)),
                file.close().await,
                volume.close().await,
            ];
            assert!(results.iter().all(|result| *result == Err(Error::Inherited)), "{results:?}");
            drop((dropped, listing, volume));
        });
        with_volume(&url, async |volume| volume.write("own", "of the child").await);
    }));
    let (_, mut file, _, volume) = opened.expect("still here");
    runtime.block_on(async {
        file.write_all(b", and saved").await.expect("writes");
        file.close().await.expect("closes");
        volume.close().await.expect("closes");
    });
    let read = |name| fs::read_to_string(mount.path(name)).expect("reads");
    assert_eq!([read("file"), read("own")], ["unsaved, and saved", "of the child"]);
}

async fn mkdir(client: &MetaClient, name: &'static str) -> Result<(), Error> {
    let op = pb::MkdirOp { parent: ROOT_INO, name: name.into(), mode: 0o755, umask: 0 };
    Ok(client.mutate(&pb::Creds::default(), op).await.map(drop)?)
}

/// The original makes the directories `since` after the copy was taken. Then the copy makes `name`.
fn go_on_twice(since: &[&'static str], name: &'static str) {
    let (url, mount) = shared::own_volume();
    let url: MetaUrl = url.parse().expect("a URL");
    let (volume, notes) = (url.volume().expect("a volume").to_owned(), Notes::create().expect("notes"));
    Runtime::new().expect("a runtime").block_on(async {
        let config = MetaConfig::new(&url, None);
        let original =
            MetaClient::connect(MetaConfig { notes: notes.clone(), ..config.clone() }).await.expect("connects");
        let opened = original.open_session(&volume, "host", "/mnt").await.expect("opens");
        mkdir(&original, "before").await.expect("makes");
        let memory = notes.read().expect("reads");
        for name in since {
            mkdir(&original, name).await.expect("makes");
        }
        let copy = MetaClient::connect(config).await.expect("connects");
        let opener = Opener { volume, host: "host".into(), mountpoint: "/mnt".into() };
        copy.resume_session(opener, opened.volume, &memory).await.expect("resumes");
        assert_eq!(copy.session(), original.session());
        assert_eq!(mkdir(&copy, name).await, Err(Error::SessionLost));

        // A query waits for the next session.
        copy.query(&pb::Creds::default(), pb::GetattrQuery { ino: ROOT_INO }).await.expect("answers");
        assert!(copy.session() > opened.session && original.session() == opened.session);
        let wanted = if since.contains(&name) { Err(FsErrno::Exist.into()) } else { Ok(()) };
        assert_eq!(mkdir(&copy, name).await, wanted);
        mkdir(&original, "after").await.expect("makes");
    });
    assert!(since.iter().chain([&name, &"after"]).all(|name| mount.path(name).is_dir()));
}

#[test]
fn a_copy_of_a_session_does_not_get_the_answer_to_another_operation() {
    go_on_twice(&["first"], "second");
}

#[test]
fn a_copy_of_a_session_does_not_get_a_lock_directory_that_the_original_has_made() {
    go_on_twice(&["lock"], "lock");
}

#[test]
fn a_copy_that_is_far_behind_leaves_the_session() {
    go_on_twice(&["a", "b", "c"], "d");
}
