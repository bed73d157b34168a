//! Cache groups: the store sends a block once, and no member can make a read fail.
//!
//! On a busy machine, readers may pass over a member that is only late. So tests wait until the group has a file,
//! and then take the store away.

use crate::caches::disk_cache::{ALWAYS, bytes, cached, json};
use crate::security::encryption::{contains, format, new_key, size_of};
use crate::security::tls;
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::disk::Disk;
use holdfast_tests::files::files_below;
use holdfast_tests::gateway::Gateway;
use holdfast_tests::member::{self, GROUP, Member};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use holdfast_volume::{Options, Volume};
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

const LEN: usize = 6_000_000;
const SMALL_BLOCKS: [&str; 2] = ["--block-size", "256KiB"];

fn reader(meta: &str, args: &[&str]) -> Mount {
    Mount::start_with(meta, &[&["--cache-group", GROUP], args].concat())
}

fn group(cluster: &Cluster, meta: &str) -> Value {
    let status: Value = serde_json::from_str(&cluster.holdfast(&["status", meta]).ok("status").stdout).expect("JSON");
    status["cache_groups"][0].clone()
}

fn fetched_by_members(group: &Value) -> u64 {
    group["members"].as_array().into_iter().flatten().filter_map(|member| member["fetched_bytes"].as_u64()).sum()
}

fn gets(mount: &Mount) -> u64 {
    json(&["stats", "--json"], &mount.dir)["objects"]["get"]["count"].as_u64().unwrap_or_default()
}

fn warm(path: &Path) {
    wait_for("the group to have it", || {
        let mut command = process::command("holdfast");
        command.arg("warmup").arg(path);
        (process::run(command).code == Some(0)).then_some(())
    });
}

/// Runs `work` while the objects in a directory are gone.
fn without<T>(store: &Path, work: impl FnOnce() -> T) -> T {
    let away = |file: &Path| file.with_extension("away");
    let files = files_below(store);
    files.iter().for_each(|file| fs::rename(file, away(file)).expect("renames"));
    let done = work();
    files.iter().for_each(|file| fs::rename(away(file), file).expect("renames"));
    done
}

/// A new mount reads the file, at first in parts, and asks the store for nothing.
fn reads_from_group(meta: &str, args: &[&str], name: &str, data: &[u8]) {
    wait_for("a reader that is spared the store", || {
        let (mount, mut part) = (reader(meta, args), [0; 5000]);
        let at = data.len() / 2;
        File::open(mount.path(name)).and_then(|file| file.read_exact_at(&mut part, at as u64)).ok()?;
        assert!(part == data[at..at + 5000] && fs::read(mount.path(name)).ok()? == data);
        (gets(&mount) == 0).then_some(())
    });
}

#[test]
fn machines_that_read_at_once_share_one_fetch_of_each_block_and_everybody_can_see_that() {
    let cluster = Cluster::start();
    let (meta, data) = (format(&cluster, "model", &SMALL_BLOCKS), bytes(LEN, 1));
    let members = [0; 3].map(|_| Member::start(&meta, &[]));
    fs::write(Mount::start(&meta).path("file"), &data).expect("writes");
    let readers = [0; 4].map(|_| reader(&meta, &[]));
    std::thread::scope(|scope| {
        for mount in &readers {
            scope.spawn(|| assert!(fs::read(mount.path("file")).expect("reads") == data));
        }
    });
    let told = wait_for("the members to tell", || {
        Some(group(&cluster, &meta)).filter(|group| group["spared_bytes"].as_u64() >= Some(2 * LEN as u64))
    });
    if !readers.iter().any(|mount| mount.log_text().contains("passing over")) {
        assert!(fetched_by_members(&told) < LEN as u64 * 11 / 10, "{told}");
    }
    assert!(told["name"] == GROUP && told["hits"].as_u64() > Some(0), "{told}");
    assert!(members.iter().all(|member| size_of(&member.dir) < LEN as u64), "each has its share");
    assert!(fs::read_to_string(readers[0].path(".stats")).expect("reads").contains("cache_group_hits_total"));
    let series = format!("holdfast_metad_cache_group_members{{volume=\"model\",group=\"{GROUP}\"}} 3");
    wait_for("the metric", || {
        http_get(cluster.node(cluster.leader()).admin_port, "/metrics").contains(&series).then_some(())
    });
    let page = format!("http://127.0.0.1:{}/", cluster.node(cluster.follower()).admin_port);
    wait_for("the page", || {
        crate::monitoring::page::get(&page).contains(&format!(r#"<td>{GROUP}</td><td class="number">3<"#)).then_some(())
    });

    cluster.kill(cluster.leader());
    wait_for("the new leader to know them", || {
        (group(&cluster, &meta)["members"].as_array()?.len() == 3).then_some(())
    });
    warm(&readers[0].path("file"));
    without(&cluster.bucket("model"), || reads_from_group(&meta, &[], "file", &data));
}

#[test]
fn members_that_are_frozen_dead_or_damaged_are_passed_over_and_keep_their_blocks() {
    let (cluster, data) = (shared::cluster(), bytes(LEN, 2));
    let meta = format(cluster, "passed-over", &SMALL_BLOCKS);
    let mut members = [0; 3].map(|_| Member::start(&meta, &[]));
    let writer = reader(&meta, &[]);
    fs::write(writer.path("file"), &data).expect("writes");
    warm(&writer.path("file"));
    members.iter_mut().for_each(Member::restart);
    without(&cluster.bucket("passed-over"), || reads_from_group(&meta, &[], "file", &data));

    let mount = reader(&meta, &[]);
    assert!(members[0].damage() > 0);
    members[0].restart();
    members[1].signal(libc::SIGSTOP);
    members[2].end(libc::SIGKILL);
    assert!(fs::read(mount.path("file")).expect("reads") == data);
    wait_for("the silent ones to go", || (group(cluster, &meta)["members"].as_array()?.len() == 1).then_some(()));
    assert_eq!(members[0].end(libc::SIGTERM), Some(0));
    assert_eq!(group(cluster, &meta), Value::Null);
    let alone = reader(&meta, &[]);
    assert!(fs::read(alone.path("file")).expect("reads") == data);
    wait_for("a warning", || alone.log_text().contains("the cache group has no members").then_some(()));
}

#[test]
fn what_the_store_has_sent_damaged_is_not_kept() {
    let (cluster, data) = (shared::cluster(), bytes(200_000, 3));
    let meta = format(cluster, "sent-damaged", &[]);
    let (_member, writer) = (Member::start(&meta, &[]), reader(&meta, &[]));
    fs::write(writer.path("file"), &data).expect("writes");
    let object = files_below(&cluster.bucket("sent-damaged"))
        .into_iter()
        .find(|file| file.to_string_lossy().ends_with("_200000"));
    let object = object.expect("its block");
    fs::write(&object, bytes(200_000, 4)).expect("damages");
    warm(&writer.path("file"));
    fs::write(&object, &data).expect("mends");
    assert!(fs::read(reader(&meta, &[]).path("file")).expect("reads") == data);
    reads_from_group(&meta, &[], "file", &data);
}

#[test]
fn a_writer_fills_the_group_with_blocks_that_only_a_key_opens() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("group"));
    new_key(&dir.join("key"), "");
    let key = format!("--encrypt-key={}", dir.join("key").display());
    let meta = format(cluster, "filled", &[&key, "--compress", "lz4", "--block-size", "256KiB"]);
    let (member, data) = (Member::start(&meta, &[&key]), "a secret, ".repeat(200_000));
    let stage = format!("--cache-dir={}", dir.join("stage").display());
    for (name, more) in [("plain", &[][..]), ("staged", &["--writeback", "--stage-size=64MiB", &stage, "-o", ALWAYS])] {
        wait_for("a writer that has reached the member", || {
            let writer = reader(&meta, &[&[&key, "--fill-group-cache"], more].concat());
            fs::write(writer.path(name), &data).expect("writes");
            writer.umount_when_idle();
            (!writer.log_text().contains("passing over")).then_some(())
        });
        without(&cluster.bucket("filled"), || reads_from_group(&meta, &[&key], name, data.as_bytes()));
        assert!(fs::read_to_string(Mount::start_with(&meta, &[&key]).path(name)).expect("the store has it") == data);
    }
    let mount = reader(&meta, &[&key]);
    wait_for("the group to drop it", || {
        let mut command = process::command("holdfast");
        command.args(["warmup", "--evict"]).arg(mount.path("plain"));
        (process::run(command).code == Some(0) && cached(&mount.path("plain"), "--check").0 == 0).then_some(())
    });
    reads_from_group(&meta, &[&key], "plain", data.as_bytes());
    assert!(size_of(&member.dir) > 2_000_000 && !contains(&member.dir, "a secret"));
}

#[test]
fn imported_files_are_shared_by_mounts_gateways_and_the_library_and_copies_are_kept_only_on_request() {
    let ((meta, plain), dir, data) = (shared::own_volume(), process::scratch_dir("group"), "text\n".repeat(1_000_000));
    let source = dir.join("source");
    fs::create_dir(&source).and(fs::write(source.join("file"), &data)).expect("writes");
    let import = ["import", &meta, "/in", "--storage", "file", "--bucket", &source.to_string_lossy()];
    shared::cluster().holdfast(&import).ok("import");
    drop(plain);
    let _members = [0; 2].map(|_| Member::start(&meta, &[]));
    let mount = reader(&meta, &[]);
    warm(&mount.path("in"));
    assert_eq!(gets(&mount), 0, "members fetch their shares");
    without(&source, || {
        for (cache, more, copied) in [("none", &[][..], false), ("copies", &["--copy-group-cache"], true)] {
            let flag = format!("--cache-dir={}", dir.join(cache).display());
            reads_from_group(&meta, &[&[&flag, "-o", ALWAYS], more].concat(), "in/file", data.as_bytes());
            assert_eq!(size_of(&dir.join(cache)) > 1_000_000, copied);
        }
        let gateway = Gateway::s3(&meta, &["--cache-group", GROUP]);
        wait_for("the gateway", || (gateway.ask("GET /in/file", &[]).body == data).then_some(()));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let open = |group| runtime.block_on(Volume::open(Options::new(&meta).expect("a URL").cache_group(group)));
        assert!(open("No Name").is_err());
        let volume = open(GROUP).expect("opens");
        assert!(wait_for("the library", || runtime.block_on(volume.read("in/file")).ok()) == data.as_bytes());
        runtime.block_on(volume.close()).expect("closes");
    });
}

#[test]
fn serving_is_a_right_of_its_own_and_a_reader_needs_a_grant_for_the_whole_volume() {
    let dir = process::scratch_dir("group");
    let data = bytes(300_000, 5);
    holdfast_tests::tls::make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let cluster = tls::start(&dir);
    let (meta, bucket, top) = (cluster.meta("granted"), dir.join("bucket"), dir.to_string_lossy());
    let run = |args: &[&str]| tls::holdfast(&dir, Some("admin"), args).ok("a command");
    let files = |name: &str| {
        [("ca", "ca.pem"), ("cert", &format!("{name}.pem")), ("key", &format!("{name}.key"))]
            .map(|(flag, file)| format!("--tls-{flag}={top}/{file}"))
    };
    let (admin, client, cache, part) = (files("admin"), files("client"), files("cache@one"), files("part"));
    let [admin, client, cache, part] =
        [&admin, &client, &cache, &part].map(|flags| flags.each_ref().map(String::as_str));
    run(&["cluster", "wait", &meta]);
    run(&["cert", "cache", "one", "--dir", &top]);
    run(&["cert", "client", "part", "--dir", &top]);
    run(&["format", &meta, "--storage", "file", "--no-sync", "--bucket", &bucket.to_string_lossy()]);
    let writer = Mount::start_with(&meta, &admin);
    fs::create_dir(writer.path("d")).and(fs::write(writer.path("d/file"), &data)).expect("writes");
    run(&["access", "grant", &meta, "client", "--read-only"]);
    run(&["access", "grant", &meta, "cache@one", "--read-only"]);
    run(&["access", "grant", &meta, "part", "--subdir", "/d"]);
    run(&["access", "enforce", &meta, "--yes"]);
    let refused = |args: &[&str]| process::run(member::command(&meta, &dir.join("refused"), args));
    refused(&[&client[..], &["--listen=127.0.0.1:0"]].concat()).refused(1, "holdfast cert cache");
    refused(&["--listen=0.0.0.0:0"]).refused(2, "--insecure");

    let mut member = Member::start(&meta, &cache);
    reads_from_group(&meta, &client, "d/file", &data);
    wait_for("a refusal", || {
        let mount = reader(&meta, &part);
        assert!(fs::read(mount.path("file")).expect("reads") == data && gets(&mount) > 0);
        mount.log_text().contains("it refuses this client").then_some(())
    });
    member.end(libc::SIGTERM);
    let _member = Member::start(&meta, &[&cache[..], &["--any-grant"]].concat());
    reads_from_group(&meta, &part, "file", &data);
}

#[test]
fn a_member_offers_what_its_smallest_disk_can_hold_also_when_that_changes() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("small").join("disk"));
    let (meta, disk) = (format(cluster, "small-disk", &[]), Disk::new(&dir, 48));
    // Beside the directory that each member has on the large disk.
    let _member = Member::start(&meta, &["--cache-dir", &dir.to_string_lossy()]);
    let offers = |mib: std::ops::Range<u64>| {
        wait_for("the offer", || {
            group(cluster, &meta)["capacity_bytes"].as_u64().filter(|all| mib.contains(&(all >> 20)))
        })
    };
    offers(48..96);
    disk.fill(8 << 20);
    offers(12..18);
    disk.empty();
    offers(48..96);
}

#[test]
fn a_mount_with_a_smaller_cache_leaves_the_blocks_of_a_member_also_while_that_is_away() {
    let meta = format(shared::cluster(), "shared-directory", &SMALL_BLOCKS);
    let (mut member, writer) = (Member::start(&meta, &[]), reader(&meta, &[]));
    fs::write(writer.path("file"), bytes(LEN, 8)).expect("writes");
    fs::write(writer.path("more"), bytes(200_000, 9)).expect("writes");
    warm(&writer.path("file"));
    member.end(libc::SIGTERM);
    let cache = member.dir.join("cache");
    let small = crate::caches::disk_cache::mount_with(&meta, &cache, &["--cache-size", "1MiB"]);
    warm(&small.path("more"));
    assert!(size_of(&cache) > LEN as u64, "{} bytes are left", size_of(&cache));
}

#[test]
fn the_commands_of_the_manual_serve_files_that_a_writer_replaces_and_removes() {
    let (cluster, dir) = (shared::cluster(), process::scratch_dir("page"));
    let meta = format(cluster, "as-printed", &SMALL_BLOCKS);
    let (_, section) = include_str!("../../../docs/use/cache.md").split_once("\n## Cache groups\n").expect("exists");
    let setting = |start: &str| section.lines().find_map(|line| line.strip_prefix(start)).expect("is on the page");
    // The flags that holdfast-cache@.service makes of these settings.
    let serve = format!(
        "--cache-group {} --cache-dir {} --listen 127.0.0.1:0 {}",
        setting("HOLDFAST_CACHE_GROUP="),
        setting("HOLDFAST_CACHE_DIR=").replace("/ssd", &dir.to_string_lossy()),
        setting("HOLDFAST_CACHE_FLAGS=")
    );
    let volume = meta.clone();
    let _member = Member::start_as(&meta, &[], move |_| {
        let mut command = process::command("holdfast");
        command.args(["cache", "serve", &volume, "--free-space-ratio=0"]).args(serve.split(' '));
        command
    });
    let options = setting("holdfast attach data -o ");
    let reader = Mount::start_with(&meta, &["-o", options]);
    let writer = Mount::start(&meta);
    for round in 0..4 {
        let data = bytes(600_000, round);
        fs::write(writer.path("new"), &data).expect("writes");
        fs::rename(writer.path("new"), writer.path("model")).expect("replaces");
        warm(&reader.path("model"));
        assert!(fs::read(reader.path("model")).expect("reads") == data);
        if round == 1 {
            fs::remove_file(writer.path("model")).expect("removes");
        }
    }
    wait_for("the member to tell", || (fetched_by_members(&group(cluster, &meta)) > 0).then_some(()));
}
