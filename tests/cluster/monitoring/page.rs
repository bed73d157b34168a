//! The page of each node: what a browser shows, and that its facts are those of the command line.

use crate::security::tls;
use holdfast_tests::admin::http_get;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Leftover, wait_for};
use holdfast_tests::tls::make_certificates;
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::Duration;

const MARKUP: &str = "<img src=x onerror=alert(1)>&amp;";

fn url(cluster: &Cluster, id: u64) -> String {
    format!("http://127.0.0.1:{}/", cluster.node(id).admin_port)
}

pub fn get(url: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--noproxy", "*", url]);
    process::run(curl).ok("a page").stdout
}

fn facts_when(url: &str, what: &str, is_true: impl Fn(&Value) -> bool) -> Value {
    wait_for(what, || serde_json::from_str(&get(&format!("{url}status.json"))).ok().filter(&is_true))
}

fn chromium() -> Command {
    let mut chromium = Command::new("chromium");
    chromium.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"]);
    chromium.args(["--disable-background-networking", "--disable-component-update", "--no-proxy-server"]);
    chromium.args(["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--window-size=1280,960"]);
    chromium.args(nix::unistd::geteuid().is_root().then_some("--no-sandbox"));
    chromium
}

/// The document as Chromium has parsed it, and a picture of it.
fn browse(url: &str, is_light: bool) -> (String, Vec<u8>) {
    let dir = process::scratch_dir("chromium");
    let mut chromium = chromium();
    chromium.arg(format!("--blink-settings=preferredColorScheme={}", u8::from(is_light)));
    chromium.args(["--user-data-dir=profile", "--dump-dom", "--screenshot=page.png", url]).current_dir(&dir);
    let document = process::run_within(chromium, Duration::from_secs(180)).ok("Debian's package chromium").stdout;
    (document, fs::read(dir.join("page.png")).expect("a picture"))
}

#[test]
fn a_follower_shows_the_cluster_with_its_mounts_and_problems() {
    let dir = process::scratch_dir("page");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let cluster = tls::start(&dir);
    let (meta, point, bucket) = (cluster.meta("shown"), dir.join(MARKUP), dir.join("bucket"));
    let run = |args: &[&str]| tls::holdfast(&dir, Some("admin"), args).ok("a command").stdout;
    run(&["cluster", "wait", &meta]);
    fs::create_dir(&point).and(fs::create_dir(&bucket)).expect("makes");
    run(&["format", &meta, "--storage", "file", "--bucket", &bucket.to_string_lossy(), "--capacity", "1MiB"]);
    process::register(Leftover::Mount(point.clone()));
    run(&["mount", &meta, &point.to_string_lossy(), "-d"]);
    fs::write(point.join("file"), vec![1; 1_000_000]).expect("writes");
    let leader = tls::leader(&dir, &meta);
    let (follower, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let page = url(&cluster, follower);
    cluster.kill(other);

    let json = |args: &[&str]| serde_json::from_str::<Value>(&run(args)).expect("JSON");
    facts_when(&page, "the facts of the command line", |facts| {
        fs::create_dir(point.join("dir")).and(fs::remove_dir(point.join("dir"))).expect("works");
        let (nodes, volume, shown) =
            (json(&["cluster", "status", &meta, "--json"]), json(&["status", &meta]), &facts["volumes"][0]);
        ["cluster", "leader", "term"].iter().all(|key| facts[key] == nodes[key])
            && ["name", "used_bytes", "used_inodes"].iter().all(|key| shown[key] == volume[key])
            && shown["sessions"][0]["requests"]["mkdir"].is_u64()
    });
    let (document, _) = browse(&page, true);
    let down = format!("The node at {} ", cluster.node(other).addr());
    let escaped = "&lt;img src=x onerror=alert(1)&gt;&amp;amp;";
    for text in [&down, escaped, "systemctl status metad", "nine tenths of its capacity", "of 1.0 MiB", "admin/admin"] {
        assert!(document.contains(text), "{text}: {document}");
    }
    let (failures, advice) = document.split_once("<h2>Advice</h2>").expect("there is advice");
    assert!(
        failures.contains("has no backup") && !failures.contains("has no trash") && advice.contains("has no trash")
    );
    assert_eq!(advice.matches("</rect></svg>").count(), 3, "the leader's requests are plotted: {advice}");
    assert!(!document.contains("<img") && !document.contains("<script"));
    assert!(http_get(cluster.node(follower).admin_port, "/").contains("403"), "a foreign host name");
    run(&["umount", &point.to_string_lossy()]);
    cluster.kill(leader);
    facts_when(&page, "no leader", |facts| facts["problems"][0].to_string().contains("no node leads"));
}

#[test]
fn a_slow_operation_is_shown_in_light_and_dark() {
    let cluster = Cluster::start();
    let (meta, page) = (cluster.format("slow"), url(&cluster, 1));
    let (owner, other) = (Mount::start_with(&meta, &["--writeback"]), Mount::start(&meta));
    let gateway = holdfast_tests::gateway::Gateway::s3(&meta, &[]);
    facts_when(&page, "no backup", |facts| facts["problems"].to_string().contains(r#"\"slow\" has no backup"#));
    let shown = wait_for("two mounts and a gateway", || {
        Some(get(&page)).filter(|shown| shown.contains(r#"<td class="number">2</td><td class="number">1</td>"#))
    });
    let version = format!("<td>{}</td>", holdfast_proto::version::BUILD);
    assert_eq!(shown.split("<h2>Clients").nth(1).map(|clients| clients.matches(&version).count()), Some(3), "{shown}");
    drop(gateway);
    cluster.holdfast(&["backup", &meta]).ok("backup");
    facts_when(&page, "health", |facts| facts["problems"] == serde_json::json!([]));
    facts_when(&page, "a slow lookup", |facts| {
        let is_shown = facts["slow"].to_string().contains("lookup");
        if !is_shown {
            // Others wait for a mount that owns a directory and does not answer.
            let (dir, pid) = (format!("{}/inner", rand::random::<u64>()), owner.pid().expect("runs"));
            fs::create_dir_all(owner.path(&dir)).expect("makes");
            process::signal(pid, libc::SIGSTOP);
            fs::exists(other.path(&dir)).expect("is answered");
            process::signal(pid, libc::SIGCONT);
        }
        is_shown
    });
    // Both pictures are of one moment.
    let saved = process::scratch_dir("page").join("page.html");
    let shown = get(&page);
    assert!(shown.contains("writeback") && !shown.contains("ahead\u{a0}") && !shown.contains("own\u{a0}"), "{shown}");
    fs::write(&saved, shown.replace(r#"http-equiv="refresh""#, "")).expect("writes");
    let [light, dark] = [true, false].map(|is_light| browse(&format!("file://{}", saved.display()), is_light));
    assert!(light.0 == dark.0 && light.0.contains("<td>lookup</td>"), "{}", light.0);
    assert!(light.1 != dark.1, "the colours do not follow the browser");
}

#[test]
fn an_open_page_shows_a_new_problem_by_itself() {
    let cluster = Cluster::start_as(Shape::any_size());
    let dir = process::scratch_dir("chromium");
    let mut command = chromium();
    command.args(["--user-data-dir=profile", "--remote-debugging-port=0", &url(&cluster, 1)]).current_dir(&dir);
    process::log_to(&mut command, &dir.join("log"));
    let mut browser = process::spawn(command).expect("Debian's package chromium");
    let port = || fs::read_to_string(dir.join("profile/DevToolsActivePort")).ok()?.lines().next()?.parse::<u16>().ok();
    let tabs = format!("http://127.0.0.1:{}/json", wait_for("the browser", port));
    let wait_for_title = |title: &str| {
        wait_for(title, || {
            std::thread::sleep(Duration::from_millis(500));
            get(&tabs).contains(title).then_some(())
        });
    };

    wait_for_title("Holdfast: healthy");
    cluster.format("unsaved");
    wait_for_title("Holdfast: 1 problem");

    process::signal(browser.id(), libc::SIGTERM);
    browser.wait().expect("ends");
}
