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
    gs https://my.b.storage.googleapis.com/f/g gs://my.b/f/g - path
    gs https://storage.googleapis.com/b/f = - path
    wasb https://c.core.windows.net/f/g az://c/f/g - path
    wasb c.core.chinacloudapi.cn/f https://account.blob.core.chinacloudapi.cn/c/f - path
    azure https://account.blob.core.windows.net/c/f = - path
    azure https://blobs.core.example.net/c = - path
    s3 https://my.b.s3.us-east-2.amazonaws.com/f https://s3.us-east-2.amazonaws.com/my.b/f us-east-2 path
    s3 https://s3-logs.s3.amazonaws.com/f https://s3.amazonaws.com/s3-logs/f - path
    s3 https://bucket.vpce-1a.s3.us-east-1.vpce.amazonaws.com/b/f = us-east-1 path
    s3 https://ep-1.oss.cn-hangzhou.privatelink.aliyuncs.com/b/f = - path
    s3 https://space.compat.objectstorage.eu-zurich-1.oraclecloud.com/b/f = - path
    s3 https://account.eu.r2.cloudflarestorage.com/b/f = - path
    s3 https://store.rgw.example.net/b/f = - path
    file objects = - path";

/// The name of a provider, an endpoint, and the endpoint for S3 if that is another one.
const PROVIDERS: &str = "
    s3 s3.amazonaws.com
    s3 s3.eu-west-1.amazonaws.com
    s3 s3-eu-west-1.amazonaws.com
    s3 s3.dualstack.eu-west-1.amazonaws.com
    s3 s3.cn-north-1.amazonaws.com.cn
    s3 storage.googleapis.com
    s3 s3.cn-north-1.jdcloud-oss.com
    oss oss-cn-hangzhou.aliyuncs.com
    oss oss-cn-hangzhou-internal.aliyuncs.com:443
    oss oss-accelerate.aliyuncs.com
    oss s3.oss-cn-hangzhou.aliyuncs.com
    cos cos.ap-shanghai.myqcloud.com
    cos cos-internal.accelerate.myqcloud.com
    obs obs.cn-north-4.myhuaweicloud.com
    tos tos-cn-beijing.volces.com tos-s3-cn-beijing.volces.com
    tos tos-s3-cn-beijing.ivolces.com
    bos bj.bcebos.com s3.bj.bcebos.com
    bos s3.bj.bcebos.com
    ks3 ks3-cn-beijing.ksyuncs.com
    qingstor pek3b.qingstor.com s3.pek3b.qingstor.com
    qingstor s3.pek3b.qingstor.com
    qiniu s3-cn-east-1.qiniucs.com
    qiniu s3.cn-east-1.qiniucs.com
    ufile cn-bj.ufileos.com s3-cn-bj.ufileos.com
    scw s3.fr-par.scw.cloud
    space nyc3.digitaloceanspaces.com
    wasabi s3.wasabisys.com
    wasabi s3.eu-central-1.wasabisys.com
    b2 s3.eu-central-003.backblazeb2.com";

#[test]
fn each_url_form_of_each_provider_keeps_its_bucket_and_its_folder() {
    for line in PROVIDERS.trim().lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let endpoint = words[1];
        let for_s3 = words[words.len() - 1];
        let front = if endpoint.contains(".amazonaws.") { "" } else { "b." };
        let top = format!("http://{front}{for_s3}/b");
        let forms = [
            (format!("http://b.{endpoint}"), top.clone()),
            (format!("http://b.{endpoint}/f"), format!("{top}/f")),
            (format!("http://b.{endpoint}/f/b/"), format!("{top}/f/b")),
            (format!("http://{endpoint}/b/f"), format!("http://{endpoint}/b/f")),
            (format!("{top}/f"), format!("{top}/f")),
        ];
        for name in [words[0], "s3"] {
            for (typed, wanted) in &forms {
                assert_eq!(&bucket(name, typed, None).expect(typed).url, wanted, "{name} {typed}");
            }
        }
    }
}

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
