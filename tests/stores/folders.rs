//! The folder in a bucket's URL: with a space and an umlaut, or behind a host name that has the bucket. New volumes are
//! in the folder that was named, and older ones stay where they are.

use crate::outages::scene_behind_a_proxy;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::pb;
use holdfast_tests::admin::runtime;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Manner};
use holdfast_tests::s3::{BUCKET, S3Server};
use holdfast_tests::scene::Scene;
use holdfast_tests::stores::StoreConfig;

/// Sets the flags for the folder, and the directories of its two spellings.
const NAMES: &str = r#"there=(--storage s3 --bucket "$URL/Büro daten")
    literal="$OBJECTS/Büro daten"; encoded=$OBJECTS/B%25C3%25BCro%2520daten"#;

fn start(server: &S3Server) -> (Scene, FaultyHttp) {
    let (mut scene, proxy) = scene_behind_a_proxy(server);
    scene.variables.push(("OBJECTS".to_owned(), server.bucket_dir().display().to_string()));
    (scene, proxy)
}

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{NAMES}\n{script}"));
}

/// Runs each command that is given the bucket's URL again.
fn is_found_by_its_typed_url(scene: &mut Scene) {
    scene.mount("");
    scene.sh("echo kept >$A/file");
    scene.mounts.remove(0).umount_when_idle();
    let script = r#"holdfast config "${there[@]}"; holdfast backup; holdfast dump $HOLDFAST_META dumped
        holdfast backup --list "${there[@]}" | grep .
        holdfast destroy --keep-objects --confirm remote; holdfast restore "${there[@]}" --yes; holdfast fsck --deep
        holdfast destroy --keep-objects --confirm remote; holdfast load $HOLDFAST_META dumped "${there[@]}" --yes"#;
    sh(scene, script);
    scene.mount("");
    scene.sh("grep kept $A/file");
}

#[test]
fn a_new_volume_has_its_objects_in_the_folder_that_was_named() {
    let server = S3Server::start();
    let (mut scene, _proxy) = start(&server);
    sh(&scene, r#"holdfast format "${there[@]}" --inline-max 0"#);
    is_found_by_its_typed_url(&mut scene);
    sh(&scene, r#"ls "$literal"/remote-*/chunks "$literal/backup-remote"; test ! -e $encoded"#);
}

#[test]
fn a_volume_in_the_encoded_folder_stays_there_and_a_copy_in_the_other_needs_a_choice() {
    let server = S3Server::start();
    let (mut scene, proxy) = start(&server);
    // With this policy, the volume gets the settings that version 0.5 gave it.
    proxy.inject("PUT", "/B%C3%BCro%20daten/", Fault::DENIED, u32::MAX);
    sh(&scene, r#"works holdfast format "${there[@]}" --inline-max 0; says B%25C3%25BCro%2520daten"#);
    proxy.heal();
    is_found_by_its_typed_url(&mut scene);
    let script = r#"ls $encoded/remote-*/chunks; test ! -e "$literal"; cp -r $encoded "$literal"
        fails 2 holdfast backup --list "${there[@]}"; says 'two folders'
        holdfast backup --list --storage s3 --bucket "$(cut -d\' -f2 said)" | grep .; rm -r "$literal"
        holdfast backup --list --storage s3 --bucket "$(cut -d\' -f4 said)" | grep ."#;
    sh(&scene, script);
}

#[test]
fn a_replica_keeps_its_folder_when_it_is_added_again_and_restores() {
    let server = S3Server::start();
    let (mut scene, _proxy) = start(&server);
    scene.sh("holdfast format $FROM --inline-max 0");
    scene.mount("");
    let script = r#"echo kept >$A/file; holdfast replica add far "${there[@]}"; holdfast replica add far "${there[@]}"
        holdfast backup --replica far; holdfast restore "${there[@]}" --as drill
        ls "$literal"/{remote,drill}-*/chunks; test ! -e $encoded"#;
    sh(&scene, script);
}

/// The server answers for every host name that begins with its bucket, as the HTTP proxy of all commands. So no name is
/// looked up. The bucket has the objects `public/a` and `private/b`, and $OSS has the flags for it without a folder.
fn with_bucket_in_host(server: &S3Server) -> Scene {
    behind_host_proxy(server).0
}

fn behind_host_proxy(server: &S3Server) -> (Scene, FaultyHttp) {
    let manner = Manner { drop_authorization: true, bucket_in_host: Some(BUCKET), ..Manner::default() };
    let store = FaultyHttp::start_like(server.port(), manner);
    let proxy = format!("http://127.0.0.1:{}", store.port);
    let mut config = StoreConfig::s3(server);
    config.variables.extend(["http_proxy", "HTTP_PROXY"].map(|name| (name, proxy.clone())));
    config.variables.extend(["no_proxy", "NO_PROXY"].map(|name| (name, String::new())));
    config.variables.push(("OBJECTS", server.bucket_dir().display().to_string()));
    config.variables.push(("OSS", format!("--storage oss --bucket http://{BUCKET}.oss-test-1.aliyuncs.com")));
    let mut scene = Scene::start("");
    scene.use_store(&config);
    scene.sh("mkdir $OBJECTS/{public,private}; echo a >$OBJECTS/public/a; echo b >$OBJECTS/private/b");
    (scene, store)
}

#[test]
fn a_folder_behind_a_host_with_the_bucket_is_that_folder() {
    let server = S3Server::open_to_all();
    with_bucket_in_host(&server).sh(r#"holdfast import /in $OSS/public
        holdfast export /in --storage file --bucket out; test "$(ls out)" = a
        for place in oss:oss-test-1.aliyuncs.com cos:cos.test-1.myqcloud.com s3:s3.test-1.wasabisys.com; do
            holdfast export /in --storage ${place%:*} --bucket http://bucket.${place#*:}/${place%:*}
            cmp out/a $OBJECTS/${place%:*}/a
        done
        test ! -e $OBJECTS/a
        HOLDFAST_META=${HOLDFAST_META%/*}/new; holdfast format $OSS/volumes; holdfast backup
        ls $OBJECTS/volumes/backup-new; holdfast backup --list $OSS/volumes | grep ."#);
}

#[test]
fn a_block_for_alibaba_has_its_own_condition() {
    let server = S3Server::open_to_all();
    let (scene, store) = behind_host_proxy(&server);
    scene.sh(r#"HOLDFAST_META=${HOLDFAST_META%/*}/new; holdfast format $OSS/volumes
        mkdir source; head -c 300000 /dev/urandom >source/file
        holdfast import /in --storage file --bucket source; holdfast import /in --copy"#);
    let mut puts = store.seen();
    puts.retain(|seen| seen.method == "PUT" && seen.target.ends_with("_300000"));
    let has_condition = |head: &str| head.contains("x-oss-forbid-overwrite: true") && !head.contains("if-none-match");
    assert!(!puts.is_empty() && puts.iter().all(|put| has_condition(&put.head.to_lowercase())), "{puts:?}");
}

/// Gives the volume, its replica and its source the URLs that version 0.6 recorded for `HOST/dropped/FOLDER`.
async fn record_legacy_urls(meta: &str) {
    let rewrite = |url: &mut String| *url = url.replace(".com/bucket/", ".com/dropped/");
    let url = MetaUrl::from_arg_or_env(Some(meta)).expect("META");
    let client = MetaClient::connect(MetaConfig::new(&url, None)).await.expect("connects");
    let mut status = client.volume("old").await.expect("a volume");

    let mut storage = status.settings.and_then(|settings| settings.storage).expect("a storage");
    rewrite(&mut storage.url);
    let credentials = Some(pb::Storage { secrets: storage.secrets.clone(), ..Default::default() });
    let op = pb::ConfigVolumeOp { name: "old".into(), storage: Some(storage), moves: true, ..Default::default() };
    client.mutate_unbound(op).await.expect("moves the volume");

    let mut replica = status.replicas.remove(0);
    rewrite(&mut replica.storage.get_or_insert_default().url);
    let op = pb::SetReplicaOp { replaces: replica.id, replica: Some(replica.into()) };
    client.mutate_unbound(op).await.expect("moves the replica");

    let mut source = status.sources.remove(0);
    rewrite(&mut source.url);
    let op = pb::SetSourceOp { volume: "old".into(), source: Some(source), credentials, removes: false, moves: true };
    client.mutate_unbound(op).await.expect("moves the source");
}

#[test]
fn a_volume_whose_folder_was_dropped_keeps_its_objects_backups_replica_and_source() {
    let server = S3Server::open_to_all();
    let mut scene = with_bucket_in_host(&server);
    scene.meta = scene.cluster.meta("old");
    scene.sh("holdfast format $OSS/bucket/home --inline-max 0; holdfast replica add far $OSS/bucket/far
        holdfast import /in $OSS/bucket/public");
    runtime().block_on(record_legacy_urls(&scene.meta));
    scene.sh(r#"holdfast import --update-credentials $OSS/dropped/public; holdfast import /in $OSS/dropped/public
        holdfast import /in --copy; holdfast config $OSS/dropped/home; holdfast replica add far $OSS/dropped/far
        holdfast backup; holdfast backup --replica far; holdfast dump $HOLDFAST_META dumped
        holdfast backup --list $OSS/dropped/far | grep .
        holdfast destroy --keep-objects --confirm old; holdfast restore $OSS/dropped/home --yes
        holdfast destroy --keep-objects --confirm old; holdfast load $HOLDFAST_META dumped $OSS/dropped/home --yes
        holdfast export /in --storage file --bucket out; cmp out/a $OBJECTS/public/a; test ! -e $OBJECTS/dropped
        fails 2 holdfast export /in $OSS/home/backup-old; says 'overlaps the backups'
        mkdir $OBJECTS/dropped; cp -r $OBJECTS/home $OBJECTS/dropped
        fails 2 holdfast backup --list $OSS/dropped/home; says 'two folders'
        holdfast backup --list --storage oss --bucket "$(cut -s -d\' -f4 said)" | grep ."#);
}
