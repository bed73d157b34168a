//! The crate holdfast-volume, as a program uses it, beside mounts of the same volumes.

use crate::caches::disk_cache::bytes;
use crate::data::stage;
use crate::security::encryption::{format, new_key};
use holdfast_tests::files::object_count;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::{shared, tls};
use holdfast_volume::{Errno, Error, FileType, KeyError, OpenOptions, Options, Volume};
use std::fs;
use std::io::{ErrorKind, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
use tokio::runtime::Runtime;

pub fn runtime() -> Runtime {
    Runtime::new().expect("a runtime")
}

pub fn options(url: &str) -> Options {
    Options::new(url).expect("a URL")
}

/// Runs a test on a new volume, which is also mounted.
pub fn beside_a_mount(test: impl AsyncFnOnce(&Volume, &Mount) -> Result<(), Box<dyn std::error::Error>>) {
    let (url, mount) = shared::own_volume();
    runtime().block_on(async {
        let volume = Volume::open(options(&url)).await.expect("opens");
        test(&volume, &mount).await.expect("works");
        volume.close().await.expect("closes");
    });
}

pub fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> Errno {
    match result {
        Err(Error::Refused(errno)) => errno,
        other => panic!("not refused: {other:?}"),
    }
}

#[test]
fn a_program_and_a_mount_see_the_same_files() {
    beside_a_mount(async |volume, mount| {
        let data = bytes(9_000_000, 1);
        volume.create_dir_all("/a/b").await?;
        volume.write("a/b/f", data.clone()).await?;
        assert!(fs::read(mount.path("a/b/f"))? == data);
        fs::write(mount.path("a/b/f"), b"shorter")?;
        assert_eq!(volume.read("a/b/f").await?, b"shorter");
        volume.hard_link("a/b/f", "a/g").await?;
        volume.set_mode("a/g", 0o600).await?;
        let (ours, theirs) = (volume.metadata("a/g").await?, fs::metadata(mount.path("a/b/f"))?);
        assert_eq!((ours.ino, ours.len, ours.links, ours.mode), (theirs.ino(), 7, 2, 0o600));
        assert_eq!(ours.modified, theirs.modified()?);

        let file = volume.open_file("a/g").await?;
        assert_eq!(volume.snapshot("a", "before").await?, 4);
        fs::remove_dir_all(mount.path("a"))?;
        assert_eq!(file.read_at(2, 100 << 20).await?, "orter", "it is still open");
        assert_eq!(refusal(volume.write("before/g", "x").await), Errno::ROFs);
        volume.remove_dir_all("before").await?;
        assert!(volume.read_dir("/").await?.sorted().await?.is_empty());
        Ok(())
    });
}

#[test]
fn a_listing_of_many_pages_has_each_name_once() {
    beside_a_mount(async |volume, _| {
        let names: Vec<String> = (0..1_200).map(|number| format!("{number:0200}")).collect();
        futures::future::try_join_all(names.iter().map(|name| volume.create_dir(name))).await?;
        let listed = volume.read_dir("").await?.sorted().await?;
        assert!(listed.iter().all(|entry| entry.file_type == FileType::Dir));
        assert!(listed.iter().map(|entry| entry.name.to_str()).eq(names.iter().map(|name| Some(&name[..]))));
        Ok(())
    });
}

#[test]
fn paths_are_followed_as_the_kernel_does_and_never_above_the_root() {
    beside_a_mount(async |volume, _| {
        volume.create_dir_all("top/dir").await?;
        volume.write("top/dir/f", "inside").await?;
        volume.write("secret", "outside").await?;
        for (target, link) in [("dir", "near"), ("/dir/f", "absolute"), ("../../secret", "up"), ("loop", "loop")] {
            volume.symlink(target, format!("top/{link}")).await?;
        }
        assert_eq!(volume.read("top/near/../../secret").await?, b"outside");
        let url = shared::cluster().meta(volume.name());
        let top = Volume::open(options(&url).subdir("top")).await?;
        for path in ["near/f", "absolute", "../dir/./f", "near/../near//f"] {
            assert_eq!(top.read(path).await?, b"inside", "{path}");
        }
        let wrong = [("up", Errno::NoEnt), ("loop", Errno::Loop), ("dir", Errno::IsDir), ("dir/f/", Errno::NotDir)];
        for (path, errno) in
            wrong.into_iter().chain([("dir/f/..", Errno::NotDir), (&"n".repeat(256), Errno::NameTooLong)])
        {
            assert_eq!(refusal(top.read(path).await), errno, "{path}");
        }
        for path in ["", "/", "dir/.", "dir/..", "dir/./"] {
            assert_eq!(refusal(top.remove_dir_all(path).await), Errno::Inval, "{path}");
        }
        assert_eq!(refusal(top.remove_dir_all("near").await), Errno::NotDir);
        assert_eq!(refusal(top.remove_file("dir/f/").await), Errno::NotDir);
        assert_eq!(refusal(top.create_dir_all("dir/f/g").await), Errno::NotDir);
        assert_eq!(refusal(top.create("up").await), Errno::NoEnt);
        top.write("absolute", "through the link").await?;
        assert_eq!(top.symlink_metadata("absolute").await?.file_type, FileType::Symlink);
        assert_eq!(volume.read("top/dir/f").await?, b"through the link");
        Ok(top.close().await?)
    });
}

#[test]
fn a_user_has_the_permissions_that_a_mount_gives() {
    beside_a_mount(async |volume, mount| {
        for (dir, mode) in [("open", 0o777), ("shut", 0o700), ("shown", 0o755)] {
            volume.create_dir(dir).await?;
            volume.write(format!("{dir}/f"), "root's").await?;
            volume.set_mode(dir, mode).await?;
        }
        let user = Volume::open(options(&shared::cluster().meta(volume.name())).user(1234, 99)).await?;
        assert_eq!(user.read("shown/f").await?, b"root's");
        let denied = [
            user.read("shut/f").await.map(drop),
            user.read_dir("shut").await.map(drop),
            user.write("shown/f", "mine").await,
            user.write("shown/new", "mine").await,
            user.remove_file("shown/f").await,
            user.rename("shown/f", "open/g").await,
            user.remove_dir_all("shown").await,
            user.clone_tree("shut", "open/copy").await.map(drop),
        ];
        assert_eq!(denied.map(refusal), [Errno::Access; 8]);
        assert_eq!(refusal(user.set_mode("shown/f", 0o777).await), Errno::Perm);
        user.write("open/mine", "mine").await?;
        let made = fs::metadata(mount.path("open/mine"))?;
        assert_eq!((made.uid(), made.gid(), made.mode() & 0o777), (1234, 99, 0o644));
        Ok(user.close().await?)
    });
}

#[test]
fn streams_and_positions_give_the_same_bytes() {
    beside_a_mount(async |volume, mount| {
        let mut data = bytes(10_000_000, 2);
        let mut file = volume.open_with("f", OpenOptions::new().read(true).write(true).create(true)).await?;
        tokio::io::copy(&mut &data[..1_000_000], &mut file).await?;
        file.write_all(&data[1_000_000..]).await?;
        assert_eq!(file.seek(SeekFrom::End(-3)).await?, 9_999_997);
        file.write_all(b"longer").await?;
        file.flush().await?;
        data.splice(9_999_997.., *b"longer");
        assert!(fs::read(mount.path("f"))? == data, "a flush saves");
        file.write_at(5, "xyz").await?;
        data[5..8].copy_from_slice(b"xyz");
        let mut read = Vec::new();
        file.rewind().await?;
        file.read_to_end(&mut read).await?;
        assert!(read == data && file.read_at(3, 9_000_000).await? == data[3..9_000_003]);
        assert_eq!(file.seek(SeekFrom::Current(i64::MIN)).await.expect_err("before 0").kind(), ErrorKind::InvalidInput);
        file.set_len(4).await?;
        assert_eq!((file.read_at(u64::MAX, 1).await?.len(), file.metadata().await?.len), (0, 4));
        file.close().await?;

        let log = volume.open_with("f", OpenOptions::new().append(true)).await?;
        log.write_at(0, "tail").await?;
        assert_eq!(refusal(log.read_at(0, 1).await), Errno::BadF);
        log.close().await?;
        assert_eq!(fs::read(mount.path("f"))?, [&data[..4], b"tail"].concat());
        assert_eq!(refusal(volume.open_file("f").await?.write_at(0, "x").await), Errno::BadF);
        Ok(())
    });
}

#[test]
fn one_process_has_two_volumes_with_different_keys_and_rates() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("keys"));
    let keys = ["red", "blue"].map(|name| dir.join(name));
    keys.iter().for_each(|key| drop(new_key(key, "")));
    let urls =
        [0, 1].map(|at| format(cluster, &format!("keyed-{at}"), &["--encrypt-key", &keys[at].to_string_lossy()]));
    let (plain, data) = (format(cluster, "keyless", &[]), bytes(300_000, 3));
    runtime().block_on(async {
        let error = async |options| Volume::open(options).await.expect_err("is refused");
        assert_eq!(error(options(&urls[0])).await, KeyError::Missing.into());
        assert_eq!(error(options(&urls[0]).key_file(&keys[1])).await, KeyError::Wrong(keys[1].clone()).into());
        assert_eq!(error(options(&plain).key_file(&keys[0])).await, KeyError::NotNeeded.into());
        let slow = Volume::open(options(&urls[0]).key_file(&keys[0]).upload_limit(1)).await.expect("opens");
        let fast = Volume::open(options(&urls[1]).key_file(&keys[1])).await.expect("opens");
        // The next upload at this rate would have to wait for days.
        for volume in [&slow, &fast] {
            volume.write("f", data.clone()).await.expect("writes");
        }
        fast.write("g", data.clone()).await.expect("has a rate of its own");
        futures::try_join!(slow.close(), fast.close()).expect("they close");
    });
    for (url, key) in urls.iter().zip(&keys) {
        let mount = Mount::start_with(url, &["--encrypt-key", &key.to_string_lossy()]);
        assert!(fs::read(mount.path("f")).expect("reads") == data);
    }
}

#[test]
fn errors_are_types_and_give_no_advice_for_a_command_line() {
    let (url, nowhere) = (shared::meta(), format!("holdfast://127.0.0.1:{}/data", holdfast_tests::ports::free_port()));
    let other = shared::cluster().meta("other");
    let errors = runtime().block_on(async {
        let error = async |options| Volume::open(options).await.expect_err("is refused");
        [
            Options::new("data").expect_err("no URL"),
            Options::new("holdfast://a:1").expect_err("no volume"),
            options(&url).tls("/no/ca", "/no/cert", "/no/key").expect_err("no files"),
            error(options(&url).stage(1 << 30)).await,
            error(options(&other)).await,
            error(options(&url).subdir("missing")).await,
            error(options(&nowhere).connect_timeout(Duration::from_millis(100))).await,
        ]
    });
    use Error::*;
    assert!(
        matches!(
            errors,
            [
                InvalidUrl(_),
                InvalidUrl(_),
                InvalidOptions(_),
                InvalidOptions(_),
                NoSuchVolume(_),
                Subdir { .. },
                Unavailable(_)
            ]
        ),
        "{errors:?}"
    );
    for text in errors.map(|error| error.to_string()) {
        assert!(!["--", "`holdfast", "HOLDFAST_", "META"].iter().any(|advice| text.contains(advice)), "{text}");
    }
}

#[test]
fn close_saves_dropped_and_open_files_and_leaves_no_task_and_no_session() {
    let (setup, runtime, data) = (stage::Setup::new("library-close", &[]), runtime(), bytes(5_000_000, 4));
    runtime.block_on(async {
        let options = options(&setup.meta).label("my-job").writeback(true).disk_cache(&setup.cache, 1 << 30);
        let volume = Volume::open(options.stage(1 << 30)).await.expect("opens");
        let (mut dropped, open) =
            (volume.create("dropped").await.expect("makes"), volume.create("open").await.expect("makes"));
        dropped.write_all(&data).await.expect("writes");
        open.write_at(0, data.clone()).await.expect("writes");
        assert!(shared::cluster().holdfast(&["status", &setup.meta]).ok("status").stdout.contains("my-job"));
        drop(dropped);
        volume.close().await.expect("saves");
        assert_eq!(
            (open.write_at(0, "late").await, volume.read("open").await),
            (Err(Error::Closed), Err(Error::Closed))
        );
        assert_eq!(volume.close().await, Ok(()));
    });
    assert!(!shared::cluster().holdfast(&["status", &setup.meta]).ok("status").stdout.contains("my-job"));
    wait_for("the end of all tasks", || (runtime.metrics().num_alive_tasks() == 0).then_some(()));
    let mount = Mount::start(&setup.meta);
    assert!(["dropped", "open"].iter().all(|name| fs::read(mount.path(name)).expect("reads") == data));
}

/// The client keeps the delegation of a file's locks for a moment, and returns it in a task.
#[test]
fn close_soon_after_a_lock_leaves_no_task() {
    let (url, runtime) = (shared::cluster().format("library-lock"), runtime());
    runtime.block_on(async {
        let volume = Volume::open(options(&url)).await.expect("opens");
        let file = volume.create("locked").await.expect("makes");
        file.lock().await.expect("locks");
        file.unlock().await.expect("unlocks");
        volume.close().await.expect("closes");
    });
    wait_for("the end of all tasks", || (runtime.metrics().num_alive_tasks() == 0).then_some(()));
}

#[test]
fn close_says_what_is_not_saved_and_the_next_open_uploads_the_stage() {
    let setup = stage::Setup::new("library-stage", &["--option", "retry_deadline_ms=200"]);
    let (runtime, data) = (runtime(), bytes(5_000_000, 5));
    let staged = || options(&setup.meta).writeback(true).disk_cache(&setup.cache, 1 << 30).stage(1 << 30);
    let unsaved = |options, drops: bool| {
        setup.without_store(|| {
            runtime.block_on(async {
                let volume = Volume::open(options).await.expect("opens");
                let file = volume.create(if drops { "lost" } else { "staged" }).await.expect("makes");
                file.write_at(0, data.clone()).await.expect("writes");
                if drops {
                    drop(file)
                } else {
                    file.close().await.expect("stages")
                }
                let Err(Error::Unsaved(unsaved)) = volume.close().await else { panic!("it says that all is saved") };
                unsaved
            })
        })
    };
    assert!(unsaved(options(&setup.meta), true).lost_file_data);
    let left = unsaved(staged(), false);
    assert_eq!((left.staged_bytes, left.lost_file_data, object_count(&setup.bucket)), (5_000_000, false, 0));
    wait_for("the end of all tasks", || (runtime.metrics().num_alive_tasks() == 0).then_some(()));
    runtime.block_on(async { Volume::open(staged()).await?.close().await }).expect("uploads");
    assert!(fs::read(Mount::start(&setup.meta).path("staged")).expect("reads") == data);
}

#[test]
fn with_tls_each_change_happens_once_while_the_leader_dies() {
    let dir = process::scratch_dir("library-tls");
    tls::make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let (cluster, runtime) = (crate::security::tls::start(&dir), runtime());
    let (url, bucket) = (cluster.meta("data"), cluster.bucket("data"));
    let leader = crate::security::tls::leader(&dir, &url);
    let format = ["format", &url, "--storage", "file", "--no-sync", "--bucket", &bucket.to_string_lossy()];
    crate::security::tls::holdfast(&dir, Some("client"), &format).ok("format");
    let options = options(&url).tls(dir.join("ca.pem"), dir.join("client.pem"), dir.join("client.key"));
    let volume = runtime.block_on(Volume::open(options.expect("reads them"))).expect("opens");
    let (writer, end) = (volume.clone(), Instant::now() + Duration::from_secs(2));
    let writes = runtime.spawn(async move {
        let mut count = 0;
        while count < 20 || Instant::now() < end {
            writer.open_with("new", OpenOptions::new().write(true).create_new(true)).await?.close().await?;
            writer.rename("new", count.to_string()).await?;
            count += 1;
        }
        Ok::<_, Error>(count)
    });
    wait_for("the first file", || runtime.block_on(volume.metadata("0")).ok());
    cluster.kill(leader);
    let count = runtime.block_on(writes).expect("ends").expect("no call fails");
    assert_eq!(runtime.block_on(async { volume.read_dir("/").await?.sorted().await }).expect("lists").len(), count);
    runtime.block_on(volume.close()).expect("closes");
}
