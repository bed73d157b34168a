//! Everything runs with TLS. All clients move to a renewed certificate again and again, and another one is revoked.

use crate::Work;
use crate::world::World;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::tls::{make_certificates, use_certificates};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

pub const LANE: &[Work] = &[("renewal", renew)];

const PAUSE: Duration = Duration::from_secs(4);

/// The directory of the authority, for all runs of this process.
pub static DIR: LazyLock<PathBuf> = LazyLock::new(|| {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let mut command = process::command("holdfast");
    command.args(["cert", "cache", "member"]).current_dir(&dir);
    process::run(command).ok("a certificate");
    use_certificates(&dir);
    dir
});

pub fn member_flags() -> String {
    format!("--tls-cert {0}/cache@member.pem --tls-key {0}/cache@member.key", DIR.display())
}

fn renew(world: &World, round: u64) {
    std::thread::sleep(PAUSE);
    let script = "holdfast cert client client --days $((900 + N)); holdfast cert cache member
        holdfast cert client lost$N; holdfast cert revoke lost$N.pem";
    world.sh(round, &format!("cd {}; {script}", DIR.display()));
    wait_for("all clients to use the same certificate", || {
        std::thread::sleep(PAUSE / 4);
        (world.sh(round, "holdfast cert list").matches("client/client").count() == 1).then_some(())
    });
}
