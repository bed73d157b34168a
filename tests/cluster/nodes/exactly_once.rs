//! Exactly once: replies are lost at random after the server has done the request, and the client retries. No retry may
//! fail because of the first try: no EEXIST for its own mkdir, no ENOENT for its own unlink.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{env_number, report};
use holdfast_tests::proxy::Proxy;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A test goes on until more replies than this were lost. How many rounds that takes is a matter of chance.
const FEW_CUTS: u64 = 10;
/// Ends a test whose proxies lose nothing. Otherwise a reply is lost every few rounds.
const EXTRA_ROUNDS_MAX: usize = 2_000;

/// A cluster that clients reach only through proxies.
fn behind_proxies(seed: u64) -> (Cluster, Vec<Proxy>) {
    let proxies: Vec<_> = (0..3).map(|index| Proxy::start(seed + index)).collect();
    let advertise = Some(proxies.iter().map(|proxy| proxy.port).collect());
    let cluster = Cluster::prepare(Shape { no_sync: true, advertise, ..Shape::default() });
    for (proxy, node) in proxies.iter().zip(&cluster.nodes) {
        proxy.aim(node.port);
    }
    for id in cluster.ids() {
        cluster.start_node(id);
    }
    cluster.wait_ready();
    (cluster, proxies)
}

fn cut_count(proxies: &[Proxy]) -> u64 {
    proxies.iter().map(Proxy::cut_count).sum()
}

/// Whether the round with this number runs: the first `rounds_min` do, and further ones until enough replies are lost.
fn is_needed(number: usize, rounds_min: usize, proxies: &[Proxy]) -> bool {
    if number < rounds_min {
        return true;
    }
    let cuts = cut_count(proxies);
    let may_go_on = number < rounds_min + EXTRA_ROUNDS_MAX;
    assert!(cuts > FEW_CUTS || may_go_on, "too few replies were lost to prove anything: {cuts}");
    cuts <= FEW_CUTS
}

/// One round of calls that fail if a retry is executed twice.
fn round(dir: &Path, number: usize) -> std::io::Result<()> {
    let (name, moved) = (dir.join(format!("n{number}")), dir.join(format!("m{number}")));
    fs::create_dir(&name)?;
    fs::rename(&name, &moved)?;
    fs::remove_dir(&moved)?;
    File::options().write(true).create_new(true).open(&name)?;
    fs::hard_link(&name, &moved)?;
    assert_eq!(fs::metadata(&name)?.nlink(), 2, "link(2) must happen once");
    fs::remove_file(&name)?;
    std::os::unix::fs::symlink("target", &name)?;
    fs::remove_file(&name)?;
    fs::write(&name, format!("data {number}"))?;
    fs::rename(&name, &moved)?;
    assert_eq!(fs::read_to_string(&moved)?, format!("data {number}"));
    fs::remove_file(&moved)
}

#[test]
fn no_lost_reply_becomes_an_error() {
    let seed = std::process::id().into();
    let (cluster, proxies) = behind_proxies(seed);
    let mount = Mount::start(&cluster.format("once"));
    let rounds_min = env_number("HOLDFAST_LOSSY_ROUNDS", 50) as usize;
    proxies.iter().for_each(|proxy| proxy.lose(150));
    std::thread::scope(|scope| {
        for worker in 0..3 {
            let dir = mount.path(&format!("w{worker}"));
            let proxies = proxies.as_slice();
            scope.spawn(move || {
                fs::create_dir(&dir).unwrap();
                for number in (0..).take_while(|number| is_needed(*number, rounds_min, proxies)) {
                    round(&dir, number).unwrap_or_else(|error| panic!("worker {worker}, round {number}: {error}"));
                }
            });
        }
    });
    report(&format!("{} replies lost (seed {seed}), no error seen", cut_count(&proxies)));
    proxies.iter().for_each(|proxy| proxy.lose(0));
    for worker in 0..3 {
        assert_eq!(fs::read_dir(mount.path(&format!("w{worker}"))).unwrap().count(), 0);
    }
}

#[test]
fn lost_replies_and_dying_leaders_together_become_no_error() {
    let seed = u64::from(std::process::id()) + 77;
    let (cluster, proxies) = behind_proxies(seed);
    let mount = Mount::start(&cluster.format("once"));
    proxies.iter().for_each(|proxy| proxy.lose(60));
    std::thread::scope(|scope| {
        let killer = scope.spawn(|| {
            for _ in 0..3 {
                std::thread::sleep(std::time::Duration::from_millis(700));
                let leader = cluster.leader();
                cluster.kill(leader);
                cluster.leader();
                cluster.start_node(leader);
            }
        });
        for number in (0..).take_while(|number| !killer.is_finished() || is_needed(*number, 100, &proxies)) {
            round(&mount.dir, number).unwrap_or_else(|error| panic!("round {number}, seed {seed}: {error}"));
        }
    });
    report(&format!("{} replies lost, 3 leaders killed, no error seen", cut_count(&proxies)));
}
