//! An encrypted volume has encrypted backups. Their jobs need no key file, and their readers only the volume's.

use holdfast_blocks::codec::key;
use holdfast_daemon::credentials::key_ring::KeyRing;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::pb;
use holdfast_tests::admin;
use holdfast_tests::scene::Scene;

/// `sealed DIR` counts the encrypted backups there, and `plain DIR` the others.
const FUNCTIONS: &str = r#"
    trap 'kill -9 $(jobs -p) 2>/dev/null || true; cat ./*.log >&2 || true' EXIT
    soon() { for _ in $(seq 200); do "$@" && return; sleep 0.2; done 2>/dev/null; false; }
    count() { cat "$1"/backup-*/*/whole.json | grep -c "is_encrypted.: $2" || true; }
    sealed() { count "$1" true; }
    plain() { count "$1" false; }
    has_sealed() { [ "$(sealed "$1")" != 0 ]; }
    forget() { soon holdfast destroy --keep-objects --confirm "${HOLDFAST_META##*/}"; }
"#;

fn sh(scene: &Scene, script: &str) {
    scene.sh(&format!("{FUNCTIONS}{script}"));
}

#[test]
fn backups_and_replicas_open_only_with_the_key_of_the_volume_also_after_its_change() {
    let mut scene = Scene::start("--encrypt-key key");
    scene.mount("--encrypt-key $DIR/key");
    let script = r#"
        echo text >$A/name; holdfast replica add far --bucket $PWD/far; holdfast upkeep --once --check-every 0
        [ "$(sealed $BUCKET) $(plain $BUCKET) $(sealed far) $(plain far)" = '1 0 1 0' ]
        holdfast restore --as copy; holdfast backup ${HOLDFAST_META%/*}/copy; [ "$(plain $BUCKET)" = 0 ]
        first=$(holdfast backup --list | grep -oE '[0-9-]+T[0-9:]+Z' | head -1); sleep 1
        (umask 077; holdfast cert sealing-key >new; holdfast cert sealing-key >wrong; cat new key >both)
        holdfast config --encrypt-key both; holdfast backup
        holdfast export / --bucket $PWD/out --at "$first" --from-bucket $BUCKET --encrypt-key new; grep text out/name
        holdfast export / --bucket $PWD/out2 --at latest --from-bucket $PWD/far --encrypt-key key; grep text out2/name"#;
    sh(&scene, script);
    scene.mounts.clear();
    let script = r#"
        forget
        fails 2 holdfast restore --bucket $BUCKET --yes; says --encrypt-key
        fails 2 holdfast restore --bucket $BUCKET --yes --encrypt-key wrong; says 'no given key opens it'
        holdfast restore --bucket $BUCKET --yes --encrypt-key new; holdfast backup; [ "$(plain $BUCKET)" = 0 ]
        holdfast dump --output dump; forget
        fails 2 holdfast load $HOLDFAST_META dump --bucket $BUCKET --yes; says --encrypt-key
        holdfast load $HOLDFAST_META dump --bucket $BUCKET --yes --encrypt-key new
        holdfast backup; [ "$(plain $BUCKET)" = 0 ]"#;
    sh(&scene, script);
}

/// A scene whose volume is as version 0.8 has made it: encrypted, and without a derived key.
fn with_older_volume() -> Scene {
    let scene = Scene::start("");
    let keys = KeyRing::load(&scene.dir.join("key")).expect("a key");
    admin::runtime().block_on(async {
        let url = MetaUrl::from_arg_or_env(Some(&scene.meta)).expect("META");
        let client = MetaClient::connect(MetaConfig::new(&url, None)).await.expect("connects");
        let mut storage = client.settings("vol").await.expect("settings").storage;
        key::begin(storage.get_or_insert_default(), &keys).expect("encrypts");
        let op = pb::ConfigVolumeOp { name: "vol".into(), storage, ..Default::default() };
        client.mutate_unbound(op).await.expect("configures");
    });
    scene
}

#[test]
fn a_mount_ends_the_plain_backups_of_an_older_volume_and_upkeep_goes_on_without_the_key() {
    let script = r#"
        setpriv --pdeathsig KILL holdfast upkeep --check-every 0 >upkeep.log 2>&1 &
        has_plain() { [ "$(plain $BUCKET)" = 1 ]; }; soon has_plain
        fails 1 holdfast doctor; says 'its backups show all names'
        mkdir m; holdfast mount $HOLDFAST_META m -d --encrypt-key key --log mount.log; holdfast umount m
        soon has_sealed $BUCKET; has_plain"#;
    sh(&with_older_volume(), script);
}

#[test]
fn the_plain_backups_of_an_older_volume_still_restore_with_the_newest_settings() {
    let script = r#"
        holdfast backup; first=$(holdfast backup --list | grep -oE '[0-9-]+T[0-9:]+Z' | head -1); sleep 1
        holdfast config --keep-daily 5; HOLDFAST_ENCRYPT_KEY=key holdfast backup; holdfast backup
        [ "$(sealed $BUCKET) $(plain $BUCKET)" = '2 1' ]; holdfast fsck --deep
        holdfast export / --bucket $PWD/out --at "$first" --encrypt-key key
        forget; holdfast restore --bucket $BUCKET --yes --at "$first" --encrypt-key key
        works holdfast status; says '"daily": 5'; says '"encrypted_backups": true' "#;
    sh(&with_older_volume(), script);
}
