//! `holdfast keys replace` replaces an access key wherever it is used, or nowhere.

use holdfast_tests::scene::Scene;
use holdfast_tests::{admin, s3};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use std::net::TcpListener;
use std::path::PathBuf;

/// Each key is a file in this directory, which lists the buckets that the key may use.
struct Keys(PathBuf);

#[async_trait::async_trait]
impl S3Auth for Keys {
    async fn get_secret_key(&self, key: &str) -> s3s::S3Result<SecretKey> {
        self.0.join(key).exists().then(|| s3::SECRET_KEY.into()).ok_or_else(|| s3s::s3_error!(InvalidAccessKeyId))
    }
}

#[async_trait::async_trait]
impl S3Access for Keys {
    async fn check(&self, cx: &mut S3AccessContext<'_>) -> s3s::S3Result<()> {
        let key = cx.credentials().map(|credentials| self.0.join(&credentials.access_key)).unwrap_or_default();
        let buckets = std::fs::read_to_string(key).unwrap_or_default();
        let is_allowed = cx.s3_path().get_bucket_name().is_some_and(|bucket| buckets.contains(bucket));
        is_allowed.then_some(()).ok_or_else(|| s3s::s3_error!(AccessDenied))
    }
}

const FUNCTIONS: &str = r#"
key() { echo "${@:2}" >keys/$1; printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' $1 $SECRET >$1.env; }
count() { { holdfast status one; holdfast status two; } | grep -c "\"$1\""; }
umask 077
"#;

#[test]
fn one_command_replaces_a_key_in_volumes_replicas_roles_and_sources() {
    let mut scene = Scene::start("");
    scene.sh("mkdir -p keys s3/{home,far,source}; echo imported >s3/source/object");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let mut builder = s3::builder(&scene.dir.join("s3"));
    builder.set_auth(Keys(scene.dir.join("keys")));
    builder.set_access(Keys(scene.dir.join("keys")));
    std::thread::spawn(move || admin::runtime().block_on(s3::serve(listener, builder.build())));
    scene.variables.extend([("S3".to_owned(), url), ("SECRET".to_owned(), s3::SECRET_KEY.to_owned())]);
    scene.meta = scene.cluster.meta("one");
    scene.sh(&format!(
        r#"{FUNCTIONS} key OLD home far source; key READER home far
        for volume in one two; do holdfast format $volume --storage s3 --bucket $S3/home --credentials-file OLD.env; done
        holdfast replica add two eu --storage s3 --bucket $S3/far --credentials-file OLD.env \
            --reader-credentials-file READER.env
        holdfast keys set two --reader-credentials-file READER.env
        holdfast import one /in --storage s3 --bucket $S3/source --credentials-file OLD.env"#
    ));
    scene.mount("");
    scene.sh(&format!(
        r#"{FUNCTIONS} test $(count OLD) = 4; test $(count READER) = 2
        works holdfast status two; if says $SECRET; then exit 1; fi
        key NEW home far; fails 1 holdfast keys replace OLD --credentials-file NEW.env
        says 'nothing was changed: the new key fails for source'; test $(count OLD) = 4
        fails 1 holdfast keys replace LOST --credentials-file NEW.env; says 'OLD, READER'
        fails 1 holdfast keys replace READER --credentials-file OLD.env; says 'it is the full key'

        key NEW home far source; works holdfast keys replace OLD --credentials-file NEW.env
        says 'replica eu of volume two'; rm keys/OLD; test $(count NEW) = 4
        key READER2 home far; holdfast keys replace READER --credentials-file READER2.env; test $(count READER2) = 2
        grep imported $A/in/object; dd if=/dev/urandom of=$A/new bs=1M count=1 conv=fsync
        holdfast fsck one --deep; holdfast backup two --replica eu"#
    ));
}
