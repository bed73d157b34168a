//! The calls and options of holdfast-volume beyond names and bytes, as a mount of the same volume sees their effects.

use crate::caches::disk_cache::bytes;
use crate::library::volume::{beside_a_mount, options, refusal, runtime};
use crate::snapshots::tree_clones::bash;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::files::object_count;
use holdfast_tests::process::wait_for;
use holdfast_tests::shared;
use holdfast_volume::{ChangeKind, Errno, Error, Options, Since, Volume, Wanted};
use std::fs;
use std::time::{Duration, SystemTime};

#[test]
fn listings_have_attributes_and_times_owners_and_extended_attributes_can_be_set() {
    beside_a_mount(async |volume, mount| {
        volume.write("f", "data").await?;
        volume.set_owner("f", Some(7), None).await?;
        volume.set_times("f", None, Some(SystemTime::UNIX_EPOCH - Duration::from_millis(1500))).await?;
        volume.set_xattr("f", "user.a", "b").await?;
        let said = bash(mount, "stat -c '%u:%g %.1Y' f; getfattr --only-values -n user.a f").ok("stat").stdout;
        assert_eq!(said, "7:0 -1.5\nb");
        let listed = volume.read_dir("/").await?.sorted().await?;
        assert_eq!(listed[0].metadata, Some(volume.metadata("f").await?));
        assert_eq!(
            (volume.xattr_names("f").await?, volume.xattr("f", "user.a").await?),
            (vec!["user.a".into()], Some("b".into()))
        );
        volume.remove_xattr("f", "user.a").await?;
        volume.touch("f").await?;
        assert!(
            volume.xattr("f", "user.a").await?.is_none()
                && volume.metadata("f").await?.modified > SystemTime::UNIX_EPOCH
        );
        let usage = volume.usage("/").await?;
        assert_eq!(usage.inodes - usage.free_inodes, 1);
        Ok(())
    });
}

#[test]
fn ranges_are_read_into_a_buffer_or_many_at_once_and_copied_without_data() {
    beside_a_mount(async |volume, mount| {
        let data = bytes(9_000_000, 3);
        fs::write(mount.path("f"), &data)?;
        let (file, mut buffer) = (volume.open_file("f").await?, vec![0; 9_000_000]);
        assert_eq!(file.read_into(5, &mut buffer).await?, 8_999_995);
        assert!(buffer[..8_999_995] == data[5..]);
        let wanted =
            [Wanted::range("f", 7, Some(9)), Wanted::range("f", -3, Some(1 << 40)), Wanted::range("f", 9, Some(7))];
        let read = volume.read_many(&[&wanted[..], &[Wanted::file("missing")]].concat()).await;
        let expected = [&data[7..9], &data[8_999_997..], &[]].map(|part| Ok(part.to_vec().into()));
        assert_eq!(read, [&expected[..], &[Err(Errno::NoEnt.into())]].concat());
        assert_eq!((volume.copy("f", "g").await?, refusal(volume.copy("f", "f").await)), (9_000_000, Errno::Inval));
        assert!(fs::read(mount.path("g"))? == data);
        assert_eq!(refusal(volume.rename_new("f", "g").await), Errno::Exist);
        Ok(())
    });
}

#[test]
fn a_published_file_appears_whole_and_a_lock_is_that_of_flock() {
    beside_a_mount(async |volume, mount| {
        let file = volume.create_unnamed("/").await?;
        file.write_at(0, "new").await?;
        fs::write(mount.path("f"), "old")?;
        assert_eq!((refusal(file.publish_new("f").await), fs::read_dir(&mount.dir)?.count()), (Errno::Exist, 1));
        file.publish("f").await?;
        assert_eq!(bash(mount, "ls -A; cat f").ok("ls").stdout, "f\nnew");

        let (other, began) = (fs::File::open(mount.path("f"))?, std::time::Instant::now());
        // A caller gives up when its grant has arrived, and has not read it.
        other.lock()?;
        let mut waiting = Box::pin(file.lock());
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut waiting).await.is_err());
        other.unlock()?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        drop(waiting);
        while other.try_lock().is_err() {
            assert!(began.elapsed() < Duration::from_secs(60), "the lock stays");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        other.unlock()?;

        file.lock().await?;
        assert!(other.try_lock_shared().is_err());
        file.unlock().await?;
        other.lock_shared()?;
        assert!(!file.try_lock().await? && file.try_lock_shared().await?);
        file.close().await?;
        Ok(other.lock()?)
    });
}

#[test]
fn a_watch_wakes_for_a_change_and_its_cursor_serves_another() {
    let (url, mount) = shared::own_volume();
    shared::cluster().holdfast(&["config", &url, "--keep-changes", "1h"]).ok("config");
    fs::create_dir(mount.path("sub")).expect("makes");
    let work = async {
        let volume = Volume::open(options(&url).subdir("sub")).await?;
        let mut watch = volume.watch("/", Since::Now).await?;
        assert_eq!(watch.changes_within(Duration::ZERO).await?, []);
        let cursor = watch.cursor().to_string().parse()?;
        volume.create_dir("new").await?;
        let changes = watch.changes_within(Duration::MAX).await?;
        assert_eq!((changes[0].kind, changes[0].path.to_str()), (ChangeKind::Created, Some("/new")));
        assert_eq!(volume.watch("new", Since::After(cursor)).await?.next_changes().await?, changes);
        volume.close().await
    };
    runtime().block_on(work).expect("works");
}

#[test]
fn the_sizes_of_cache_and_buffer_are_those_of_the_options() {
    let (url, mount) = shared::own_volume();
    let (data, bucket) = (bytes(24 << 20, 5), shared::bucket_of(&url));
    let work = async {
        // A writer waits for uploads when its buffer is full.
        let writer = Volume::open(options(&url).write_buffer(8 << 20).max_uploads(1)).await?;
        let file = writer.create("f").await?;
        file.write_at(0, data.clone()).await?;
        assert!(object_count(&bucket) >= 3);
        file.close().await?;
        let small = Volume::open(options(&url).memory_cache(8 << 20).read_ahead(0)).await?;
        let large = Volume::open(options(&url).memory_cache(256 << 20)).await?;
        assert!(small.read("f").await? == data && large.read("f").await? == data);
        let chunks =
            format!("find {} -path '*/chunks/*' -type f -size +1M -exec truncate -s 1 {{}} +", bucket.display());
        bash(&mount, &chunks).ok("damages the objects");
        assert!(large.read("f").await? == data && small.read("f").await.is_err());
        writer.close().await.and(small.close().await).and(large.close().await)
    };
    runtime().block_on(work).expect("works");
}

#[test]
fn the_options_of_a_mount_count_for_a_program() {
    let cluster = Cluster::start_as(Shape::without_sync());
    let url = cluster.format("v");
    let open = async |options: Options| Volume::open(options).await.expect("opens");
    let runtime = runtime();
    let volume = runtime.block_on(async {
        let quiet =
            open(Options::from_env(Some(&url))?.umask(0o077).access_times(false).read_from_followers(true)).await;
        quiet.write("f", "old").await?;
        quiet.read("f").await?;
        let about = quiet.metadata("f").await?;
        assert!(about.mode == 0o600 && about.accessed <= about.modified);
        let cached = open(options(&url).open_cache(Duration::from_secs(3600))).await;
        cached.read("f").await?;
        quiet.write("f", "newer").await?;
        while cached.read("f").await? != b"newer" {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert!(matches!(Volume::open(options(&url).tls_pem("no", "no", "no")).await, Err(Error::InvalidOptions(_))));
        quiet.close().await.and(cached.close().await)?;
        Ok::<_, Error>(open(options(&url).timeout(Duration::from_secs(2))).await)
    });
    let (volume, ids) = (volume.expect("works"), cluster.ids());
    ids.iter().for_each(|id| cluster.kill(*id));
    assert!(matches!(runtime.block_on(volume.create_dir("d")), Err(Error::Unavailable(_))));
    cluster.bring_back(&ids);
    wait_for("the cluster", || runtime.block_on(volume.metadata("f")).ok());
}
