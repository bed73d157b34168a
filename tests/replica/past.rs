//! Past moments, read in place from backups. past.sh has the commands.

use crate::{play, scene};
use bytes::Bytes;
use holdfast_backups::store::{Backup, Backups, History};
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_proto::pb;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::scene::Scene;
use holdfast_tests::{admin, fuzz};
use holdfast_volume::{Errno, Error, Options, Past, Volume, Wanted};
use rand::rngs::StdRng;
use rand::seq::{IndexedMutRandom, IndexedRandom};
use rand::{RngExt, SeedableRng};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

macro_rules! scenes {
    ($(fn $name:ident();)*) => {$(
        #[test]
        fn $name() {
            play(&scene(), concat!(". $TESTS/replica/past.sh; ", stringify!($name)));
        }
    )*};
}

scenes! {
    fn a_past_moment_has_every_kind_of_file_and_writes_only_its_hold();
    fn a_past_mount_keeps_its_state_and_its_backup_through_hand_overs();
    fn a_wrong_time_or_two_histories_get_advice();
    fn a_lost_or_damaged_object_of_the_past_gives_an_error();
    fn the_page_on_the_past_works_as_printed();
}

#[test]
fn random_moments_equal_a_local_disk() {
    scene().sh("python3 -B $TESTS/replica/moments.py");
}

fn bucket(scene: &Scene) -> String {
    scene.dir.join("home").display().to_string()
}

async fn open(scene: &Scene) -> Result<Volume, Error> {
    let past = Past::at("latest")?.bucket("file", bucket(scene)).store_option("no_sync", "true");
    Volume::open(Options::without_cluster("myvolume")?.past(past)).await
}

#[test]
fn gateways_and_the_library_read_the_past_while_no_node_runs() {
    let scene = scene();
    play(&scene, "formatted; mounted a; echo old >a/file; holdfast backup; echo new >a/file");
    let asking = Gateway::webdav(&scene.meta, &["--at", "latest"]);
    scene.cluster.kill(1);
    let alone = Gateway::webdav(&scene.meta, &["--at", "latest", "--storage", "file", "--bucket", &bucket(&scene)]);
    for gateway in [asking, alone] {
        assert_eq!(gateway.ask("GET /file", &[]).is(200).body, "old\n");
        gateway.ask("DELETE /file", &[]).is(403);
    }
    admin::runtime().block_on(async {
        let volume = open(&scene).await.expect("opens");
        assert_eq!(volume.read("file").await.expect("reads")[..], *b"old\n");
        assert_eq!(volume.create_dir("new").await, Err(Error::Refused(Errno::ROFs)));
        assert!(volume.time().is_some());
        volume.close().await.expect("closes");
    });
}

/// Writes backups with right checksums and any contents, each in place of the last one.
struct Forger {
    backups: Backups,
    original: Backup,
    pairs: Vec<pb::StatePair>,
}

impl Forger {
    async fn new(scene: &Scene) -> Forger {
        let options = [("no_sync".to_owned(), "true".to_owned())].into();
        let storage = pb::Storage { kind: "file".into(), url: bucket(scene), options, ..Default::default() };
        let backups = Backups::open(&storage, "myvolume", KeyRing::default()).expect("opens");
        let original = backups.list().await.expect("lists").remove(0);
        let pairs = backups.part(&original, &original.parts[0]).await.expect("reads");
        Forger { backups, original, pairs }
    }

    async fn write(&self, edit: impl FnOnce(&mut Backup, &mut Vec<pb::StatePair>)) {
        self.backups.delete(&self.original, |_, _| true).await.expect("deletes");
        let mut backup = Backup { parts: Vec::new(), ..self.original.clone() };
        let mut pairs = self.pairs.clone();
        edit(&mut backup, &mut pairs);
        for part in pairs.chunks(8) {
            self.backups.add_part(&mut backup, part.to_vec()).await.expect("adds");
        }
        self.backups.finish(&backup, &History::default()).await.expect("finishes");
    }
}

/// Reads what can be read. Returns the number of such files.
async fn walk(volume: &Volume) -> usize {
    let mut paths = vec![PathBuf::from("/")];
    let mut count = 0;
    // A forged tree may have a cycle.
    for _ in 0..30 {
        let Some(path) = paths.pop() else { break };
        let ranges = [Wanted::range(&path, 0, Some(1 << 20)), Wanted::range(&path, -9, None)];
        count += usize::from(volume.read_many(&ranges).await.iter().all(Result::is_ok));
        let Ok(mut entries) = volume.read_dir(&path).await else { continue };
        while let Ok(Some(entry)) = entries.next_entry().await {
            paths.push(path.join(entry.name));
        }
    }
    count
}

fn damage(bytes: &mut Bytes, random: &mut StdRng) {
    let mut damaged = bytes.to_vec();
    let fill = *[0, 1, 0x7f, 0x80, 0xff, random.random()].choose(random).expect("some");
    let len = *[1, 1, 4, 8].choose(random).expect("some");
    damaged.iter_mut().skip(random.random_range(0..=bytes.len())).take(len).for_each(|byte| *byte = fill);
    *bytes = damaged.into();
}

#[test]
fn no_forged_backup_crashes_its_reader_or_leads_it_out_of_the_bucket() {
    static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
    let scene = scene();
    let files = "write large; mkdir a/d; echo small >a/d/small; ln a/large a/d; ln -s large a/link; damage a/large";
    let format = "holdfast format $local home --block-size 256KiB; mkdir model";
    play(&scene, &format!("{format}; mounted a; {files}; setfacl -m u:1:r a/large; holdfast backup"));
    // A panic in a task would otherwise look like an error.
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        HAS_PANICKED.store(true, Ordering::SeqCst);
        usual(panic);
    }));
    admin::runtime().block_on(async {
        let forger = Forger::new(&scene).await;
        forger.write(|_, _| {}).await;
        assert_eq!(walk(&open(&scene).await.expect("opens")).await, 4);
        forger.write(|backup, _| backup.prefix = Some("../elsewhere/".to_owned())).await;
        assert!(matches!(open(&scene).await, Err(Error::Damaged(why)) if why.contains("impossible")));
        forger.write(|_, pairs| pairs[0].value = vec![0; 100 << 20].into()).await;
        assert!(matches!(open(&scene).await, Err(Error::Damaged(why)) if why.contains("more than 96 MiB")));
        let mut random = StdRng::seed_from_u64(fuzz::seed());
        for round in 0..fuzz::rounds(60) {
            let edit = |_: &mut Backup, pairs: &mut Vec<pb::StatePair>| {
                let pair = pairs.choose_mut(&mut random).expect("some");
                damage(if random.random_bool(0.2) { &mut pair.key } else { &mut pair.value }, &mut random);
            };
            forger.write(edit).await;
            if let Ok(volume) = open(&scene).await {
                walk(&volume).await;
                volume.close().await.expect("closes");
            }
            assert!(!HAS_PANICKED.load(Ordering::SeqCst), "round {round}");
        }
    });
}
