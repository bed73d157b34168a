//! What the programs of a sandbox meet on the mount of a token.

use super::hostile::{Intruder, wait};
use super::{Issued, Scene, USER, WRITES};
use holdfast_meta::token::Token;
use holdfast_proto::{FsErrno, pb, xattr};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shell};
use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

fn bash(mount: &Mount, script: &str) {
    let mut bash = Command::new("bash");
    bash.current_dir(&mount.dir).env("SOURCE", process::scratch_dir("source")).args(shell::script("-euxc", script));
    process::run(bash).ok("a script");
}

#[test]
fn root_unpacks_archives_and_a_second_user_owns_what_he_makes() {
    let scene = Scene::new();
    for (dir, flags) in [("plain", &[][..]), ("ahead", &["--writeback"])] {
        let mount = scene.issue(dir, WRITES).mount(flags);
        bash(
            &mount,
            r#"(cd "$SOURCE"; mkdir -p tree/sub; echo a >tree/sub/file; ln -s sub tree/link; chown -hR 1001:1002 tree)
            tar -C "$SOURCE" -c tree | tar x; cp -a "$SOURCE/tree" copy; rsync -a "$SOURCE/tree/" synced
            test "$(stat -c %u:%g {tree,copy,synced}/{.,link,sub/file} | sort -u)" = 1001:1002
            chmod 1777 .; echo secret >private; chmod 600 private
            setpriv --reuid 1000 --regid 1000 --clear-groups sh -ec 'echo 1 >log; echo 2 >>log; chmod 600 log
                mkdir own; touch own/file; ln -s log link; rm link; if cat private || touch tree/new; then exit 1; fi'
            sync ."#,
        );
        mount.remount(&[]).ok("remount");
        bash(&mount, r#"test "$(stat -c %u log own/file tree private | xargs)" = '1000 1000 1001 0'"#);
        for name in ["log", "tree/sub/file"] {
            let stored = fs::metadata(scene.whole.path(&format!("{dir}/{name}"))).expect("is there");
            assert_eq!((stored.uid(), stored.gid()), (USER, USER));
        }
    }
}

#[test]
fn a_token_sets_no_capabilities_and_its_mount_loses_nothing_by_trying() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let mount = issued.mount(&["--writeback"]);
    bash(
        &mount,
        r#"for name in $(seq 50); do echo x >"$name"; done
        if setcap cap_dac_override+ep 1 || setfattr -n security.other -v x 1; then exit 1; fi
        echo y >>1; sync 1 .; test "$(xargs <1)" = 'x y'"#,
    );
    let ino = fs::metadata(scene.whole.path("job/1")).expect("is there").ino();
    let set = pb::SetXattrOp { ino, name: xattr::CAPABILITY.into(), value: vec![0; 20].into(), flags: 0 };
    let refusal = wait(Intruder::new(&scene, &issued).meta.mutate(&pb::Creds::default(), set)).err();
    assert_eq!(refusal, Some(FsErrno::Perm.into()));
}

#[test]
fn a_load_balancer_sees_the_name_of_the_proxy() {
    let scene = Scene::new();
    let listener = TcpListener::bind("127.0.0.1:0").expect("binds");
    let addr = format!("localhost:{}", listener.local_addr().expect("an address").port());
    let created = scene.admin(&["token", "create", &scene.meta, "/", "--for", "1h", "--proxy", &addr, "--json"]);
    let created: serde_json::Value = serde_json::from_str(&created.ok("a token").stdout).expect("JSON");
    let Issued { token, .. } = Issued::of(Token::parse(created["token"].as_str().expect("a text")).expect("parses"));
    assert_eq!(created["id"], token.id());
    let balancer = std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().expect("accepts");
        let mut head = [0; 5];
        socket.read_exact(&mut head).expect("a TLS record");
        let mut hello = vec![0; u16::from_be_bytes([head[3], head[4]]).into()];
        socket.read_exact(&mut hello).expect("a hello");
        hello
    });
    assert!(wait(holdfast_meta::transport::proxy::connect(&addr, &token)).is_err());
    assert!(balancer.join().expect("ends").windows(9).any(|name| name == b"localhost"));
}

#[test]
fn the_mount_of_an_ordinary_user_has_a_log_in_her_home() {
    let scene = Scene::new();
    let issued = scene.issue("job", WRITES);
    let home = process::short_scratch_dir("home");
    process::copy_program(process::bin("holdfast"), home.join("holdfast"));
    fs::copy(&issued.file, home.join("token")).expect("copies");
    let script = r#"mkdir work; chown -R 1000 .
        as_user() { setpriv --reuid 1000 --regid 1000 --clear-groups env -u XDG_STATE_HOME HOME="$PWD" "$@"; }
        as_user ./holdfast mount --token-file token "$PWD/work" -d
        as_user ./holdfast umount "$PWD/work"
        test -s .local/state/holdfast-jobs.log"#;
    let mut bash = Command::new("bash");
    process::copy_env(&process::command("holdfast"), &mut bash);
    bash.current_dir(&home).args(shell::script("-euxc", script));
    process::run(bash).ok("a user's mount");
}
