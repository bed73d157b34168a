//! The disk of a store is not mounted, and its mount point is empty. Nothing may be written there, because the disk
//! would hide it when it is back.

use bytes::Bytes;
use holdfast_blocks::object::{self, Cause, ObjectError, Store};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::{StoreConfig, StoreServer};
use std::sync::Arc;
use std::time::Duration;

const KEY: &str = "chunks/1";
const BODY: Bytes = Bytes::from_static(b"x");

/// `away DIR` empties a directory, and `back DIR` fails unless it is still empty.
const DISK: &str = r#"
away() { mkdir disk; mv "$1"/* disk; }
back() { [ -z "$(ls -A "$1" | tee /dev/stderr)" ]; mv disk/* "$1"; rmdir disk; }
head -c 300000 /dev/urandom >local
"#;

/// The volume's objects are in the directory $TOP.
fn no_command_writes_into_the_mount_point(scene: &Scene) {
    scene.sh(&format!(
        "{DISK} holdfast backup; holdfast dump $HOLDFAST_META dump; away $TOP
        for command in 'config --option requests_max=32' 'backup --list' backup gc usage fsck 'owner --take'; do
            fails 1 holdfast $command
        done
        fails 1 holdfast load ${{HOLDFAST_META%/*}}/copy dump $FROM --yes; says 'is its disk mounted?'
        fails 1 holdfast destroy --confirm ${{HOLDFAST_META##*/}}
        fails 1 holdfast doctor; holdfast upkeep --once || true
        fails 1 holdfast backup --list; says 'is its disk mounted?'
        back $TOP; holdfast config --option requests_max=32; holdfast backup; holdfast fsck"
    ));
}

fn scene_on_webdav(server: &StoreServer) -> Scene {
    let mut scene = Scene::start("");
    scene.use_store(&server.config);
    scene.meta = scene.cluster.meta("remote");
    scene.variables.push(("TOP".to_owned(), server.dir.join("files/share").display().to_string()));
    scene.sh("holdfast format $FROM");
    scene
}

#[test]
fn no_command_writes_into_the_mount_point_of_a_directory() {
    let mut scene = Scene::start("");
    let bucket = scene.cluster.bucket("vol");
    scene.use_store(&StoreConfig::directory(&bucket));
    scene.variables.push(("TOP".to_owned(), bucket.display().to_string()));
    no_command_writes_into_the_mount_point(&scene);
}

#[test]
fn no_command_writes_into_the_mount_point_of_webdav() {
    let server = StoreServer::webdav();
    no_command_writes_into_the_mount_point(&scene_on_webdav(&server));
}

#[test]
fn mounts_wait_for_the_disk_of_webdav() {
    let server = StoreServer::webdav();
    let mut scene = scene_on_webdav(&server);
    scene.mount("");
    scene.mount("");
    scene.sh(&format!(
        "{DISK} cp local $A/old; away $TOP
        cp local $A/new & writer=$!
        cmp local $B/old & reader=$!
        sleep 2; kill -0 $writer; kill -0 $reader
        back $TOP; wait $writer; wait $reader; cmp local $B/new; holdfast fsck --deep"
    ));
}

#[test]
fn a_replica_is_not_added_again_in_its_mount_point() {
    Scene::start("").sh(&format!(
        "{DISK} add() {{ holdfast replica add $1 --storage file --bucket far; }}
        add far; away far
        for name in far other; do fails 1 add $name; says 'is its disk mounted?'; done
        back far; add far"
    ));
}

#[test]
fn restore_does_not_skip_a_backup_whose_directory_is_a_link() {
    Scene::start("").sh("holdfast backup; sleep 1; holdfast backup
        newest=$(ls -d $BUCKET/backup-vol/* | tail -1); mv $newest moved; ln -s $PWD/moved $newest
        fails 1 holdfast restore --as copy; says 'is a symbolic link'");
}

/// A volume's folder on a WebDAV server, just after `prepare`.
struct Webdav {
    server: StoreServer,
    proxy: FaultyHttp,
    store: Store,
}

impl Webdav {
    async fn prepared() -> Webdav {
        let server = StoreServer::webdav();
        let proxy = FaultyHttp::start(server.port, false);
        let store = object::open(&server.config.through(proxy.port).storage(), "a/b/", Arc::default()).expect("opens");
        store.prepare().await.expect("creates the folder");
        Webdav { server, proxy, store }
    }

    fn unmount_disk(&self) {
        std::fs::rename(self.server.dir.join("files/share"), self.server.dir.join("disk")).expect("moves");
        std::fs::create_dir(self.server.dir.join("files/share")).expect("the mount point");
    }

    /// Fails unless the mount point is empty.
    fn mount_disk(&self) {
        std::fs::rename(self.server.dir.join("disk"), self.server.dir.join("files/share")).expect("moves");
    }

    fn count_of(&self, method: &str) -> usize {
        self.proxy.seen().iter().filter(|seen| seen.method == method).count()
    }
}

fn lacks_folder<T>(answer: Result<T, ObjectError>) -> bool {
    answer.is_err_and(|error| error.is(Cause::NoDirectory))
}

/// Some servers would create the folder for a put, as nginx does with `create_full_put_path`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_put_is_sent_to_a_disk_that_has_gone_since_prepare() {
    let webdav = Webdav::prepared().await;
    webdav.unmount_disk();
    assert!(lacks_folder(webdav.store.put(KEY, BODY).await));
    assert_eq!(webdav.count_of("PUT"), 0);
    webdav.mount_disk();
    assert_eq!(webdav.store.put(KEY, BODY).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_creates_no_folder_if_the_disk_goes_under_it() {
    let webdav = Webdav::prepared().await;
    webdav.proxy.inject("PUT", "", Fault::Held, 1);
    let unmount = async {
        while webdav.count_of("PUT") == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        webdav.unmount_disk();
        webdav.proxy.heal();
    };
    assert!(lacks_folder(tokio::join!(webdav.store.put(KEY, BODY), unmount).0));
    webdav.mount_disk();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_counts_as_deleted_while_the_disk_is_away() {
    let webdav = Webdav::prepared().await;
    assert_eq!(webdav.store.put(KEY, BODY).await, Ok(()));
    webdav.unmount_disk();
    assert!(lacks_folder(webdav.store.delete(KEY).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_is_not_missing_if_its_disk_returns_just_after_the_404() {
    let webdav = Webdav::prepared().await;
    assert_eq!(webdav.store.put(KEY, BODY).await, Ok(()));
    webdav.unmount_disk();
    webdav.proxy.inject("PROPFIND", "/a/b", Fault::Held, 1);
    let mount = async {
        while webdav.proxy.count(&Fault::Held) == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        webdav.mount_disk();
        webdav.proxy.heal();
    };
    assert_eq!(tokio::join!(webdav.store.get(KEY), mount).0, Ok(BODY));
}
