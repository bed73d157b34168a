//! What an export writes and deletes, the first time and later.

use super::{NONE, Scene, names};
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::stores::StoreConfig;
use holdfast_tests::{process, shared};
use std::fs;
use std::os::unix::fs::MetadataExt;

#[test]
fn a_second_export_writes_exactly_what_has_changed_on_either_side() {
    let scene = Scene::new();
    scene.sh("mkdir -p a/b empty; for f in same touched rewritten removed replaced a/b/deep; do echo $f >$f; done
        : >nothing; ln same link; head -c 9000000 /dev/urandom >large; cp large large-rewritten");
    let first = scene.export(&[], 0);
    assert_eq!((&first.totals["written"], &first.totals["empty_directories"]), (&10.into(), &1.into()));
    scene.assert_exported();
    assert_eq!(fs::metadata(&scene.out).expect("is there").mode() & 0o777, 0o700);
    assert_eq!(scene.export(&[], 0).paths("write"), NONE);

    scene.sh("touch touched large; chmod 600 same; rm $OUT/removed; rmdir $OUT/empty; echo REPLACED 1<>$OUT/replaced
        for f in rewritten large-rewritten; do
            time=$(stat -c %y $f); echo -n XYZXYZ 1<>$f; touch -d \"$time\" $f
        done");
    let changed = ["empty/", "large-rewritten", "removed", "replaced", "rewritten"];
    assert_eq!(scene.export(&["--dry-run"], 0).paths("write"), changed);
    assert!(!scene.out.join("removed").exists());
    assert_eq!(scene.export(&[], 0).paths("write"), changed);
    scene.assert_exported();
    assert_eq!(scene.holders(), NONE);
}

#[test]
fn files_whose_bytes_have_only_moved_are_not_written_again() {
    let scene = Scene::new();
    scene.sh("for i in 1 2 3; do seq $i 20000 | dd of=pieces bs=1k oflag=append conv=notrunc,fsync status=none; done
        echo same >small");
    scene.export(&[], 0);
    scene.sh("$HOLDFAST compact pieces; echo same >small");
    let again = scene.export(&[], 0);
    assert_eq!((again.paths("write"), &again.totals["unchanged"]), (vec![], &2.into()));
}

#[test]
fn only_objects_that_this_export_has_written_are_deleted_and_only_when_asked() {
    let scene = Scene::new();
    scene.sh("mkdir -p gone/below shared empty ../other; touch ../other/file
        for f in stays gone/below/file shared/file edited linked; do echo $f >$f; done");
    scene.export(&[], 0);
    StoreConfig::directory(&scene.out.join("inner")).export(&scene.meta, "/other", &[], 0);
    scene.sh("rm -r gone shared edited empty linked; ln -s stays linked
        echo x >$OUT/shared/foreign; echo more >>$OUT/edited; cp -a $OUT/stays $OUT/copy; mkdir $OUT/theirs");
    let kept = scene.export(&[], 1);
    assert_eq!((kept.paths("delete"), &kept.totals["kept"]), (vec![], &7.into()));

    scene.sh("rm linked");
    let ours = ["empty/", "gone/", "gone/below/", "gone/below/file", "linked", "shared/file"];
    assert_eq!(scene.export(&["--delete", "--dry-run"], 0).paths("delete"), ours);
    let deleted = scene.export(&["--delete"], 0);
    assert_eq!((deleted.paths("delete"), &deleted.totals["kept"]), (ours.to_vec(), &4.into()));
    let left = scene.sh("cd $OUT; find . -mindepth 1 | LC_ALL=C sort | xargs");
    assert_eq!(left, "./copy ./edited ./inner ./inner/file ./shared ./shared/foreign ./stays ./theirs\n");
}

#[test]
fn a_name_may_change_between_file_and_directory() {
    let scene = Scene::new();
    scene.sh("mkdir -p was-dir/below was-empty; echo 1 >was-file; echo 2 >was-dir/below/file");
    scene.export(&[], 0);
    scene.sh("rm -r was-*; mkdir was-file foreign; echo 3 | tee was-dir was-empty was-file/file foreign/file
        mkdir $OUT/../elsewhere; ln -s ../elsewhere $OUT/foreign");
    let careful = scene.export(&[], 1);
    assert_eq!(careful.paths("write"), ["was-empty", "was-file/file"]);
    assert!(careful.reason("was-dir").contains("--delete") && careful.reason("foreign/").contains("no export"));
    assert_eq!(scene.export(&["--delete"], 1).paths("skipped"), ["foreign/"]);
    assert_eq!(names(&scene.out.join("../elsewhere")), NONE);
    scene.sh("rm $OUT/foreign");
    scene.export(&[], 0);
    scene.assert_exported();
}

#[test]
fn an_encrypted_and_compressed_volume_is_exported_as_plain_bytes_with_its_key() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("sealed"));
    let (meta, key) = (cluster.meta("export-sealed"), dir.join("key").to_string_lossy().into_owned());
    write_key(&key, cluster.holdfast(&["cert", "sealing-key"]).ok("key").stdout);
    let with_key = ["--encrypt-key", &key];
    let options = [&with_key[..], &["--compress", "lz4", "--no-sync"]].concat();
    StoreConfig::directory(&dir.join("bucket")).format(&meta, &options).ok("format");
    let scene = Scene::on(meta.clone(), Mount::start_with(&meta, &with_key));
    scene.sh("echo inline >small; seq 100000 >text");
    process::run(StoreConfig::directory(&scene.out).export_command(&meta, "/tree", &[])).refused(2, "encrypt");
    assert!(!scene.out.exists());
    scene.export(&with_key, 0);
    scene.assert_exported();
}

/// HOLDFAST_EXPORT_MIB is the size of the file.
#[test]
fn a_sparse_file_stays_sparse_and_memory_does_not_follow_its_size() {
    let (scene, mib) = (Scene::new(), process::env_number("HOLDFAST_EXPORT_MIB", 300));
    scene.sh(&format!("echo begin >sparse; truncate -s {mib}M sparse; echo middle >>sparse; truncate -s +3M sparse"));
    let peak_kib = scene.sh("python3 -c 'import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True, stdout=sys.stderr)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)' \
        $HOLDFAST export /tree --storage file --bucket $OUT --no-sync --buffer-size 8MiB");
    assert!(peak_kib.trim().parse::<u64>().expect("a number") < 150 << 10, "{peak_kib} KiB");
    let found = fs::metadata(scene.out.join("sparse")).expect("is there");
    assert!(found.len() == ((mib + 3) << 20) + 7 && found.blocks() * 512 < 8 << 20, "{found:?}");
    scene.sh(&format!("cmp -n 2M sparse $OUT/sparse; cmp -i {mib}M sparse $OUT/sparse"));
}

#[test]
fn patterns_choose_what_is_written_and_what_is_deleted() {
    let scene = Scene::new();
    scene.sh("mkdir -p a/tmp b empty; touch a/1.txt a/2.log a/tmp/3.txt b/4.log; ln -s nowhere link");
    let some = ["--include", "*.txt", "--exclude", "tmp"];
    assert_eq!(scene.export(&some, 0).paths("write"), ["a/1.txt"]);
    assert_eq!(
        scene.export(&["--exclude", "/link"], 0).paths("write"),
        ["a/2.log", "a/tmp/3.txt", "b/4.log", "empty/"]
    );
    scene.sh("rm -r a b empty");
    assert_eq!(scene.export(&[&some[..], &["--delete"]].concat(), 0).paths("delete"), ["a/1.txt"]);
}

#[test]
fn links_are_followed_within_the_volume_and_never_in_a_circle() {
    let scene = Scene::new();
    scene.sh("mkdir -p ../blobs dir/below; seq 9999 >../blobs/1; echo 2 >dir/below/2
        ln -s ../blobs/1 model; ln -s ../../model dir/below/chain; ln -s ../tree/dir/below/ alias");
    for live in [&[][..], &["--live"]] {
        scene.export(&[live, &["--follow-links", "--delete"]].concat(), 0);
        scene.assert_exported();
    }
    let again = scene.export(&["--follow-links", "--delete"], 0);
    assert_eq!((again.paths("write"), again.paths("delete")), (vec![], vec![]));

    scene.sh("rm ../blobs/1; ln -s .. dir/up; ln -s self self; ln -s /blobs absolute; ln -s ../../blobs out");
    let broken = scene.export(&["--follow-links", "--delete"], 1);
    assert_eq!(broken.paths("delete"), ["alias/chain", "dir/below/chain", "model"]);
    for (path, why) in [("model", "nowhere"), ("dir/up", "circle"), ("self", "circle"), ("out", "out of the volume")] {
        assert!(broken.reason(path).contains(why), "{path}: {broken:#?}");
    }
    assert!(broken.reason("absolute").contains("absolute") && broken.paths("write").is_empty(), "{broken:#?}");
}
