//! Without TLS, a port serves only those who could read its data anyway, unless it has `--insecure`.

use holdfast_blocks::group::{Request, Verb};
use holdfast_blocks::keys::BlockName;
use holdfast_group::wire::{Head, Status};
use holdfast_tests::member::Member;
use holdfast_tests::ports::free_port;
use holdfast_tests::scene::Scene;

/// The program may lie in root's home.
const OTHER: &str = "other() {
    timeout 8 setpriv --reuid 65534 --regid 65534 --clear-groups --inh-caps=+dac_override \
        --ambient-caps=+dac_override \"$@\"
}
";

#[test]
fn a_node_without_tls_serves_only_its_own_user_and_root() {
    let scene = Scene::start("");
    scene.sh(&format!(
        r#"{OTHER} mkdir m
        for words in status 'export / --bucket /tmp/never' 'cluster status' 'cluster wait' 'access list' 'mount m'; do
            fails 1 other holdfast $words; says 'serves only its own user and root'
        done
        holdfast status"#
    ));
    scene.cluster.kill(1);
    scene.cluster.start_node_with(1, &["--insecure"]);
    scene.sh(&format!("{OTHER} holdfast cluster wait; other holdfast status"));
}

#[test]
fn a_member_of_a_cache_group_without_tls_serves_only_its_own_user_and_root() {
    let scene = Scene::start("");
    let name = BlockName { slice_id: 1, index: 0, len: 1 };
    let head = Head { volume: 0, request: Request { verb: Verb::Get, name, shown: None }, body: (0, 0) };
    std::fs::write(scene.dir.join("request"), head.encode()).expect("writes");
    // A member that serves the caller reads the request, and hangs up because it is for another volume.
    for (flags, of_other) in [(&[][..], (Status::Denied as u8).to_string()), (&["--insecure"], String::new())] {
        let port = free_port();
        let listen = format!("--listen=127.0.0.1:{port}");
        let _member = Member::start_as(&scene.meta, &[flags, &[&listen]].concat(), |command| command);
        scene.sh(&format!(
            r#"{OTHER} ask='exec 3<>/dev/tcp/127.0.0.1/{port}; cat request >&3; od -An -tu1 <&3 | tr -d " "'
            test "$(other bash -c "$ask")" = '{of_other}'; test -z "$(bash -c "$ask")""#
        ));
    }
}

#[test]
fn a_gateway_refuses_plain_text_beyond_loopback() {
    let port = free_port();
    Scene::start("").sh(&format!(
        r#"export HOLDFAST_GATEWAY_ACCESS_KEY=team HOLDFAST_GATEWAY_SECRET_KEY=a-long-secret
        for kind in gateway webdav; do for address in 0.0.0.0:{port} :{port}; do
            fails 2 timeout 5 holdfast $kind $HOLDFAST_META $address; says --cert-file; says --insecure
        done; done
        holdfast cert authority; holdfast cert node 127.0.0.1
        serves() {{
            timeout 20 holdfast webdav $HOLDFAST_META 0.0.0.0:{port} "${{@:2}}" &
            curl -fs --noproxy '*' --retry 9 --retry-delay 1 --retry-connrefused --cacert ca.pem \
                -u team:a-long-secret -X PROPFIND $1://127.0.0.1:{port}/
            kill $!; wait $! || true
        }}
        serves http --insecure; serves https --cert-file 127.0.0.1.pem --key-file 127.0.0.1.key"#
    ));
}
