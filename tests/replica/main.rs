//! Replicas in a second bucket. Most tests are commands, as an operator types them: functions of scenes.sh.

mod disasters;
mod failures;
mod history;
mod idle;
mod owners;
mod past;
mod races;

use async_trait::async_trait;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::member::{GROUP, Member};
use holdfast_tests::scene::Scene;
use holdfast_tests::{admin, ports, process, s3};
use holdfast_volume::{Options, Volume};
use s3s::auth::{S3Auth, SecretKey};
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

/// Each access key is valid unless this directory has a file `KEY.disabled`.
struct Keys(PathBuf);

#[async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, access_key: &str) -> s3s::S3Result<SecretKey> {
        let is_disabled = self.0.join(format!("{access_key}.disabled")).exists();
        if is_disabled { Err(s3s::s3_error!(InvalidAccessKeyId)) } else { Ok(s3::SECRET_KEY.into()) }
    }
}

fn small_cluster() -> Cluster {
    Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() })
}

/// A scene without a volume, with the variables that scenes.sh describes.
fn scene() -> Scene {
    let (cluster, dir) = (small_cluster(), process::scratch_dir("replica"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let variables = [
        ("S3", format!("http://{}", listener.local_addr().expect("the port"))),
        ("AWS_ACCESS_KEY_ID", s3::ACCESS_KEY.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", s3::SECRET_KEY.to_owned()),
        ("METRICS", format!("http://127.0.0.1:{}/metrics", cluster.node(1).admin_port)),
        ("SECOND", format!("127.0.0.1:{}", ports::free_port())),
        ("TESTS", env!("CARGO_MANIFEST_DIR").to_owned()),
    ];
    fs::create_dir_all(dir.join("s3/far-bucket")).and(fs::create_dir(dir.join("s3/my-bucket"))).expect("makes buckets");
    let mut server = s3::builder(&dir.join("s3"));
    server.set_auth(Keys(dir.clone()));
    let service = server.build();
    std::thread::spawn(move || admin::runtime().block_on(s3::serve(listener, service)));
    let variables = variables.map(|(name, value)| (name.to_owned(), value)).into();
    Scene { mounts: Vec::new(), meta: cluster.meta("myvolume"), cluster, dir, variables }
}

fn play(scene: &Scene, script: &str) {
    scene.sh(&format!(". $TESTS/replica/scenes.sh; {script}"));
}

macro_rules! scenes {
    ($(fn $name:ident();)*) => {$(
        #[test]
        fn $name() {
            play(&scene(), stringify!($name));
        }
    )*};
}

scenes! {
    fn a_volume_fails_over_to_its_replica_and_comes_home();
    fn a_rehearsal_needs_no_cluster_and_disturbs_nothing();
    fn readers_and_fsck_take_from_one_bucket_what_the_other_has_lost();
    fn an_object_goes_with_the_last_backup_that_needs_it();
    fn a_copier_without_the_key_resumes_and_copies_no_damage();
    fn an_object_that_is_overwritten_at_home_stays_sound_in_the_replica();
    fn a_replica_never_shares_its_place_with_a_volume();
    fn a_copier_waits_for_a_stage_and_goes_on_without_its_machine();
    fn credentials_are_sealed_rotated_and_kept_from_clients();
    fn a_copier_stands_by_and_copies_no_object_twice();
}

#[test]
fn gateways_cache_members_and_the_library_read_the_replica() {
    let scene = scene();
    play(&scene, "begin; seq 50000 | tee file >a/file; copy; rm -r home/*/chunks");
    let (wanted, flags) = (fs::read_to_string(scene.dir.join("file")).expect("reads"), ["--replica", "far"]);
    assert!(Gateway::webdav(&scene.meta, &flags).ask("GET /file", &[]).is(200).body == wanted);
    let read = |choose: fn(Options) -> Options| {
        admin::runtime().block_on(async {
            let volume = Volume::open(choose(Options::new(&scene.meta).expect("a URL"))).await.expect("opens");
            let is_right = volume.read("file").await.is_ok_and(|read| read[..] == *wanted.as_bytes());
            volume.close().await.map(|()| is_right).expect("closes")
        })
    };
    assert!(read(|options| options.replica("far")) && !read(|options| options));
    let _member = Member::start(&scene.meta, &flags);
    process::wait_for("a read through the member", || read(|options| options.cache_group(GROUP)).then_some(()));
}

#[test]
fn readers_stay_with_a_slow_replica_and_leave_a_dead_one() {
    let (mut scene, server) = (scene(), s3::S3Server::start());
    let line = FaultyHttp::start(server.port(), false);
    let bucket = format!("http://127.0.0.1:{}/{}", line.port, s3::BUCKET);
    let add = format!("holdfast replica add far --storage s3 --bucket {bucket}");
    play(&scene, &format!("formatted; {add}; mounted a; echo one >a/one; copy"));
    scene.mount("--replica far");
    scene.mount("--replica far");
    line.inject("GET", "chunks", Fault::Slow(Duration::from_secs(8)), u32::MAX);
    scene.sh("grep one $A/one; cat $A/.stats >said; says replica_hits_total; ! says replica_misses_total");
    drop(server);
    scene.sh("grep one $B/one; cat $B/.stats >said; says replica_misses_total");
}
