//! Flags of chattr(1) and files without a name beside other features, snapshots for backup tools, and IPv6.

use crate::snapshots::tree_clones::bash;
use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::gateway::Gateway;
use holdfast_tests::mount::Mount;
use holdfast_tests::{ports, process, shared, shell};
use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Command;

#[test]
fn flags_hold_against_gateways_and_rmr_and_last_in_backups_and_dumps_but_not_in_clones() {
    let (meta, mount) = shared::own_volume();
    bash(&mount, "mkdir d; echo kept >d/i; echo log >d/a; chattr +i d/i; chattr +a d/a").ok("flags");
    let gateway = Gateway::webdav(&meta, &[]);
    for (request, args) in [("DELETE /d/i", &[][..]), ("PUT /d/i", &["-d", "x"]), ("PUT /d/a", &["-d", "x"])] {
        gateway.ask(request, args).is(403);
    }
    bash(&mount, "$0 rmr d").refused(1, "not permitted");
    bash(&mount, "$0 clone d clone; rm -r clone").ok("a clone without flags");
    let (cluster, dump) = (shared::cluster(), process::scratch_dir("dump").join("dump").display().to_string());
    cluster.holdfast(&["backup", &meta]).ok("backup");
    cluster.holdfast(&["dump", &meta, "--output", &dump]).ok("dump");
    cluster.holdfast(&["restore", &meta, "--as", "restored"]).ok("restore");
    let check = |meta: &str| {
        let said =
            bash(&Mount::start_with(meta, &["--read-only"]), "lsattr d/a d/i | tr -d -; cat d/a d/i").ok("lsattr");
        assert_eq!(said.stdout, "a d/a\ni d/i\nlog\nkept\n");
    };
    check(&cluster.meta("restored"));
    let (other, bucket) =
        (Cluster::start_as(Shape { node_count: 1, ..Shape::without_sync() }), shared::bucket_of(&meta));
    let loaded = other.meta("loaded");
    other
        .holdfast(&["load", &loaded, &dump, "--storage", "file", "--bucket", &bucket.to_string_lossy(), "--yes"])
        .ok("load");
    check(&loaded);
}

#[test]
fn a_file_without_a_name_outlives_the_server_of_its_mount_and_gets_its_name_from_the_next() {
    let (meta, other) = shared::own_volume();
    for (name, flags) in [("plain", &[][..]), ("ahead", &["--writeback"])] {
        let mount = Mount::start_lasting(&meta, flags);
        let mut file = File::options().write(true).custom_flags(libc::O_TMPFILE).open(&mount.dir).expect("makes");
        file.write_all(&[1; 300_000]).and_then(|()| file.sync_all()).expect("writes");
        mount.remount(&[]).ok("remount");
        file.write_all(b"unsaved").expect("writes");
        mount.kill_and_wait();
        let from = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
        bash(&mount, &format!("ln -L {from} {name}; chattr +a {name}")).ok("links");
        mount.kill_and_wait();
        assert_eq!(file.write(b"over").map_err(|error| error.raw_os_error()), Err(Some(libc::EPERM)));
        drop(file);
        assert_eq!(fs::read(other.path(name)).expect("reads").len(), 300_007);
    }
    shared::check_invariants();
}

#[test]
fn with_source_inodes_tar_takes_only_what_has_changed_between_two_snapshots() {
    let ((meta, mount), state) = (shared::own_volume(), process::scratch_dir("tar").join("state"));
    let backup = Mount::start_with(&meta, &["--source-inodes"]);
    bash(&mount, "mkdir -p d/sub; for n in 1 2 3; do echo $n >d/sub/f$n; done; ln d/sub/f1 d/link; sleep 1")
        .ok("files");
    let night = |change: &str| {
        bash(&mount, &format!("{change}; $0 clone --read-only d snap")).ok("a snapshot");
        let inodes = "stat -c %i $(find . -mindepth 1 | sort)";
        let [source, shown] = ["d", "snap"].map(|dir| bash(&backup, &format!("cd {dir}; {inodes}")).ok("stat").stdout);
        assert_eq!(shown, source);
        let tar = format!("tar -C snap -g {} -cvf /dev/null . | grep -v '/$' | sort", state.display());
        let taken = bash(&backup, &tar).ok("tar").stdout;
        bash(&mount, "$0 rmr snap").ok("removes");
        taken
    };
    assert_eq!(night("true").lines().count(), 4);
    assert_eq!(night("echo new >d/sub/f2"), "./sub/f2\n");
}

#[test]
fn a_node_a_mount_and_a_gateway_work_with_ipv6_alone() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return process::report("this machine has no IPv6");
    }
    let (dir, [port, admin, dav]) = (process::scratch_dir("ipv6"), [(); 3].map(|()| ports::free_port()));
    let script = format!(
        "trap 'holdfast umount m; kill $(jobs -p)' EXIT; mkdir m; export HOLDFAST_META=holdfast://[::1]:{port}/v
        metad --id 1 --peers 1=[::1]:{port} --listen [::]:{port} --admin-listen [::]:{admin} --data-dir data \
            --init --insecure --no-sync &>metad.log &
        holdfast format --storage file --no-sync --bucket $PWD/objects >&2; holdfast mount m -d --log m.log >&2
        holdfast webdav $HOLDFAST_META [::]:{dav} --insecure &>dav.log &
        echo six >m/f; curl -fsg --retry 60 --retry-delay 1 --retry-connrefused -u user:password http://[::1]:{dav}/f
        for host in [::1] 127.0.0.1; do curl -fsg http://$host:{admin}/metrics | grep -c '^holdfast_metad_is_leader'; done"
    );
    let mut shell = Command::new("bash");
    process::copy_env(&process::command("holdfast"), &mut shell);
    shell.env("PATH", format!("{}:{}", process::bin_dir().display(), std::env::var("PATH").expect("a PATH")));
    shell
        .envs([("WEBDAV_USER", "user"), ("WEBDAV_PASSWORD", "password")])
        .current_dir(&dir)
        .args(shell::script("-fec", &script));
    process::register(process::Leftover::Mount(dir.join("m")));
    assert_eq!(process::run_within(shell, std::time::Duration::from_secs(200)).ok("IPv6").stdout, "six\n1\n1\n");
}
