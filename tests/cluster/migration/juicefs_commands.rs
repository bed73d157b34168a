//! The command lines of JuiceFS's guide do what their writer meant, or say what to type.

use holdfast_admin::storage::names::{Bucket, bucket};
use holdfast_tests::process::{self, Ended};
use holdfast_tests::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use holdfast_tests::shared;
use serde_json::Value;

fn holdfast(args: &[&str]) -> Ended {
    let mut command = process::command("holdfast");
    command.args(args).env("ACCESS_KEY", ACCESS_KEY).env("SECRET_KEY", SECRET_KEY);
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    process::run(command)
}

#[test]
fn a_volume_is_made_dumped_and_destroyed_as_with_juicefs() {
    let (store, name) = (S3Server::start(), format!("myjfs-{:x}", rand::random::<u64>()));
    let (meta, url) = (shared::cluster().meta(&name), store.bucket_url());
    let (nodes, place) = (meta.rsplit_once('/').expect("a volume").0, url.trim_start_matches("http://"));
    let made = holdfast(&["format", "--storage", "minio", "--bucket", place, "--block-size", "1024", nodes, &name]);
    let made = made.ok("format");
    assert!(made.stderr.contains("minio is s3") && made.stderr.contains("counts KiB"), "{}", made.stderr);
    let settings: Value = serde_json::from_str(&made.stdout).expect("JSON");
    assert_eq!((&settings["name"], &settings["block_size"]), (&name.as_str().into(), &(1 << 20).into()));
    holdfast(&["format", "--storage", "s3", "--bucket", &url, &meta, "other"]).refused(2, "leave one of them out");
    holdfast(&["config", &meta, "--storage", "oss", "--bucket", &url]).ok("config");
    holdfast(&["format", "--storage", "ceph", "--bucket", "pool", &meta]).refused(2, "use s3");

    let dir = process::scratch_dir("dumps");
    for (file, begins) in [("meta.json", &b"{"[..]), ("meta.json.gz", b"\x1f\x8b"), ("meta.zstd", b"\x28\xb5")] {
        holdfast(&["dump", &meta, &dir.join(file).to_string_lossy()]).ok("dump");
        assert!(std::fs::read(dir.join(file)).expect("reads").starts_with(begins), "{file}");
    }
    holdfast(&["restore", &meta, "2023-05-10-01"]).refused(2, "holdfast untrash");

    let uuid = settings["uuid"].as_str().expect("a text");
    holdfast(&["destroy", &meta, "11111111-2222-4333-8444-555555555555", "--confirm", &name]).refused(2, "UUID is not");
    holdfast(&["destroy", &meta, uuid]).refused(2, "--confirm");
    holdfast(&["destroy", &meta, uuid, "--confirm", &name]).ok("destroy");
    let dump = dir.join("meta.json.gz");
    holdfast(&["load", &meta, &dump.to_string_lossy(), "--storage", "minio", "--bucket", &url, "--yes"]).ok("load");
}

/// What is typed, the URL that is kept ("=": the same), the region, and whether the bucket is in the host name.
const FORMS: &str = "
    s3 b s3://b - path
    s3 s3://b/p = - path
    s3 http://127.0.0.1:9000/b/p = - path
    s3 https://nyc3.digitaloceanspaces.com/b = - path
    s3 https://my.b.s3.us-east-2.amazonaws.com https://s3.us-east-2.amazonaws.com/my.b us-east-2 path
    s3 b.s3-us-gov-west-1.amazonaws.com https://s3-us-gov-west-1.amazonaws.com/b us-gov-west-1 path
    s3 https://s3.cn-north-1.amazonaws.com.cn/b = cn-north-1 path
    s3 https://b.s3.amazonaws.com https://s3.amazonaws.com/b - path
    s3 http://b.rgw.example.net:7480/ http://b.rgw.example.net:7480/b - host
    minio 127.0.0.1:9000/b http://127.0.0.1:9000/b - path
    oss https://b.oss-cn-wuhan-internal.aliyuncs.com https://b.oss-cn-wuhan-internal.aliyuncs.com/b cn-wuhan host
    oss https://oss-cn-hangzhou.aliyuncs.com/b = cn-hangzhou host
    cos https://b-12.cos.ap-shanghai.myqcloud.com https://b-12.cos.ap-shanghai.myqcloud.com/b-12 ap-shanghai host
    bos https://b.bj.bcebos.com https://b.s3.bj.bcebos.com/b bj host
    tos https://b.tos-cn-beijing.volces.com https://b.tos-s3-cn-beijing.volces.com/b cn-beijing host
    space https://b.nyc3.digitaloceanspaces.com https://b.nyc3.digitaloceanspaces.com/b nyc3 host
    wasabi https://b.s3.wasabisys.com https://b.s3.wasabisys.com/b - host
    b2 https://s3.eu-central-003.backblazeb2.com/b = eu-central-003 path
    gs b.europe-west1 gs://b - path
    wasb https://c.core.windows.net az://c - path
    wasb https://c az://c - path
    wasb https://c.core.chinacloudapi.cn https://account.blob.core.chinacloudapi.cn/c - path
    azure http://127.0.0.1:10000/account/c = - path
    file objects = - path";

#[test]
fn the_buckets_of_juicefs_get_our_form() {
    for line in FORMS.trim().lines() {
        let [name, typed, url, region, style] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let url = if url == "=" { typed } else { url }.to_owned();
        let wanted = Bucket { url, region: (region != "-").then(|| region.to_owned()), is_in_host: style == "host" };
        assert_eq!(bucket(name, typed, Some("account")), Ok(wanted), "{line}");
    }
    for (name, typed, why) in [
        ("oss", "b", "no endpoint"),
        ("s3", "http://127.0.0.1:9000", "no bucket"),
        ("s3", "https://s3.eu-west-1.amazonaws.com", "no bucket"),
        ("oss", "https://oss-cn-hangzhou.aliyuncs.com", "no bucket"),
        ("minio", "http://minio.example.net:9000", "no bucket"),
        ("s3", "https://b.example.net?tls-insecure-skip-verify=true", "question mark"),
    ] {
        assert!(bucket(name, typed, None).is_err_and(|said| said.contains(why)), "{typed}");
    }
}
