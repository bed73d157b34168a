//! Imports, on the state machine alone.

use crate::apply::test_fs::TestFs;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::{FsErrno, ROOT_INO, pb, slice_id};

const SOURCE: u64 = 77;
const CHUNK: u64 = CHUNK_BYTES as u64;

fn set_source(fs: &mut TestFs, removes: bool) -> Result<(), FsErrno> {
    let source = Some(pb::Source { id: SOURCE, kind: "s3".into(), url: "s3://b".into(), ..Default::default() });
    fs.unsessioned(pb::SetSourceOp { volume: "vol".into(), source, removes, ..Default::default() }).map(drop)
}

fn with_source() -> TestFs {
    let mut fs = TestFs::new();
    set_source(&mut fs, false).expect("sets");
    fs
}

fn object(fs: &TestFs, key: &str, size: u64) -> pb::ImportedObject {
    let (slice_id, modified) = (slice_id::new(fs.session(), fs.log_index() << 16), Some(pb::TimeSpec::default()));
    pb::ImportedObject {
        key: key.to_owned().into(),
        version: "v".into(),
        size,
        modified,
        slice_id,
        ..Default::default()
    }
}

fn import(fs: &mut TestFs, object: &pb::ImportedObject) -> Result<Vec<pb::ImportResult>, FsErrno> {
    let objects = vec![object.clone()];
    let op = pb::ImportOp { top: ROOT_INO, source: SOURCE, dir_mode: 0o755, objects, ..Default::default() };
    fs.mutate(op).map(|reply| reply.results)
}

fn imported(fs: &mut TestFs, key: &str, size: u64) -> u64 {
    let object = object(fs, key, size);
    import(fs, &object).expect("imports")[0].ino
}

fn shown_bytes(fs: &TestFs) -> u64 {
    let told = fs.ask(pb::SourceQuery { source: SOURCE, ..Default::default() }).expect("answers");
    told.source.expect("a source").shown_bytes
}

#[test]
fn no_imported_slice_is_ever_listed_as_deleted_and_its_source_counts_what_is_shown() {
    let mut fs = with_source();
    let (file, copy) = (imported(&mut fs, "f", CHUNK + 100), fs.create("copy", 0o644).expect("makes").ino);
    fs.copy((file, 50), (copy, 0), CHUNK).expect("copies");
    fs.write(file, 10, 20).expect("writes");
    fs.truncate(copy, 1000).expect("cuts");
    assert_eq!(shown_bytes(&fs), CHUNK + 80 + 1000);
    assert_eq!(set_source(&mut fs, true), Err(FsErrno::Busy));
    fs.check();
    [file, copy].into_iter().for_each(|ino| _ = fs.truncate(ino, 0).expect("cuts"));
    assert_eq!((shown_bytes(&fs), fs.deleted_slices().len()), (0, 1), "only the written slice");
    assert_eq!(set_source(&mut fs, true), Ok(()));
    let late = object(&fs, "late", 1);
    assert_eq!(import(&mut fs, &late), Err(FsErrno::NoEnt));
    fs.check();
}

#[test]
fn a_large_object_takes_several_steps_and_a_write_between_them_ends_its_import() {
    let mut fs = with_source();
    fs.work_little(0, 2);
    let large = object(&fs, "a/b/c/large", 5 * CHUNK + 1);
    let steps = (1..10).find(|_| !import(&mut fs, &large).expect("imports").is_empty());
    assert_eq!((steps, shown_bytes(&fs)), (Some(5), 5 * CHUNK + 1));

    let written = object(&fs, "written", 5 * CHUNK);
    assert_eq!(import(&mut fs, &written), Ok(Vec::new()));
    let ino = fs.lookup(ROOT_INO, "written").expect("has begun").ino;
    fs.write(ino, 0, 1).expect("writes");
    assert_eq!(import(&mut fs, &written).expect("answers")[0].errno, FsErrno::Exist.number());
    fs.check();
}

#[test]
fn a_file_that_was_written_since_the_client_looked_is_neither_replaced_nor_removed() {
    let mut fs = with_source();
    let ino = imported(&mut fs, "f", 10);
    let replaces = Some(pb::FileVersion { ino, data_version: fs.getattr(ino).expect("is there").data_version });
    fs.write(ino, 0, 1).expect("writes");
    for is_gone in [false, true] {
        let again = pb::ImportedObject { replaces, is_gone, ..object(&fs, "f", 20) };
        assert_eq!(import(&mut fs, &again).expect("answers")[0].errno, FsErrno::Exist.number());
    }
    assert_eq!(fs.lookup(ROOT_INO, "f").expect("stays").ino, ino);
}

#[test]
fn keys_that_are_no_paths_slices_of_other_sessions_and_written_origins_name_no_object() {
    let mut fs = with_source();
    let sound = object(&fs, "f", 1);
    let wrong = [
        object(&fs, "../f", 1),
        pb::ImportedObject { slice_id: 1, ..sound.clone() },
        pb::ImportedObject { version: String::new(), ..sound.clone() },
        pb::ImportedObject { size: u64::MAX, ..sound },
    ];
    wrong.iter().for_each(|object| assert_eq!(import(&mut fs, object), Err(FsErrno::Inval), "{object:?}"));

    let ino = fs.create("own", 0o644).expect("makes").ino;
    let origin = Some(pb::Origin { source: SOURCE, key: "f".into(), version: "v".into(), size: 9, offset: 0 }.into());
    let slice = pb::Piece { origin, ..fs.slice(0, 9) };
    fs.commit(ino, vec![slice]).expect("commits");
    assert_eq!(fs.slices(ino)[0].origin, None);
}

#[test]
fn a_client_with_a_grant_learns_of_a_source_only_by_a_file_of_its_own_that_shows_it() {
    let mut fs = with_source();
    let (inside, outside) = (imported(&mut fs, "team/f", 1), imported(&mut fs, "other/f", 1));
    let team = fs.lookup(ROOT_INO, "team").expect("is there").ino;
    let grant = pb::Grant { client: "team".into(), volume: "vol".into(), path: "/team".into(), ..Default::default() };
    fs.unsessioned(pb::GrantAccessOp { grant: Some(grant) }).expect("grants");
    fs.unsessioned(pb::EnforceAccessOp { enforced: true }).expect("enforces");
    fs.become_identity("client/team");
    fs.open_session();
    let ask = |ino| fs.ask(pb::SourceQuery { source: SOURCE, ino, chunk: 0 }).map(drop);
    assert_eq!(ask(inside), Ok(()));
    assert_eq!([outside, team, 0].map(ask), [Err(FsErrno::Access); 3]);
    let objects = vec![object(&fs, "secret", 1)];
    let op = pb::ImportOp { top: team, source: SOURCE, objects, ..Default::default() };
    assert_eq!(fs.mutate(op), Err(FsErrno::Access));
}
