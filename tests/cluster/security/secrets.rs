//! With default settings, keys stay private, errors show no secret, and a slip never leaves data unprotected.

use holdfast_tests::scene::Scene;

/// Enters a directory that all users can reach. `new SUFFIX` formats another volume.
const OPEN_DIR: &str = r#"unset INVOCATION_ID; umask 022; own=$PWD; open=$(mktemp -d /tmp/holdfast-XXXXXX)
    trap 'rm -r $open' EXIT; chmod 755 $open; cd $open
    new() { holdfast format "$HOLDFAST_META-$1" --storage file --no-sync --bucket "$BUCKET" "${@:2}"; }
"#;

fn run(scene: &Scene, script: &str) {
    scene.sh(&format!("{OPEN_DIR}{script}"));
}

#[test]
fn a_key_is_private_when_it_is_made_and_refused_if_all_can_read_it() {
    let script = r#"holdfast cert sealing-key >key; test "$(stat -c %a key)" = 600; chmod 644 key
        fails 2 new a --encrypt-key key; says 'every user of this machine can read it'
        fails 2 holdfast backup --backup-key key; says 'chmod o-rwx'
        fails 2 metad --id 1 --peers 1=127.0.0.1:1 --data-dir data --secrets-key key --check-config; says 'o-rwx'
        holdfast cert authority; holdfast cert client c; chmod 644 c.key
        fails 2 holdfast status --tls-ca ca.pem --tls-cert c.pem --tls-key c.key; says 'o-rwx'
        echo AWS_ACCESS_KEY_ID=a >keys.env; fails 2 holdfast config --credentials-file keys.env; says o-rwx
        echo "red.secret = 'r'" >accounts; fails 2 timeout 5 holdfast gateway --accounts accounts; says o-rwx

        mkdir -m 700 closed; cp key closed; new closed --encrypt-key closed/key
        new piped --encrypt-key <(cat key)
        mkdir -p secret/..2026; cp key secret/..2026; ln -s ..2026 secret/..data; ln -s ..data/key secret/key
        new pod --encrypt-key secret/key
        chmod 640 key; new group --encrypt-key key"#;
    run(&Scene::start(""), script);
}

#[test]
fn a_remount_and_the_restart_of_a_unit_go_on_with_a_key_that_all_can_read() {
    let script = r#"cp $own/key key; mkdir m; holdfast mount m -d --log log --encrypt-key key
        trap 'holdfast umount m; rm -r $open' EXIT
        echo text >m/f; chmod 644 key; holdfast remount m; grep text m/f
        INVOCATION_ID=1 HOLDFAST_ENCRYPT_KEY=key works setsid -w holdfast fsck --deep; says 'was closed'
        test "$(stat -c %a key)" = 640"#;
    run(&Scene::start("--encrypt-key key"), script);
}

#[test]
fn no_error_shows_a_secret_that_was_given_in_place_of_a_name() {
    let script = r#"key=$(cat $own/key); holdfast cert authority; holdfast cert client c; mkdir m
        hides() { if "${@:2}" >said 2>&1; then return 1; fi; cat said >&2; test -s said && ! says "$1"; }
        HOLDFAST_ENCRYPT_KEY=$key hides $key new a; says 'write it into a file'
        HOLDFAST_BACKUP_KEY=$key hides $key holdfast backup
        hides $key holdfast mount m -o ro,encrypt-key=$key
        hides $key holdfast mount m -d --log log --encrypt-key $key
        hides $key holdfast $key
        hides $key metad --id 1 --peers 1=127.0.0.1:1 --data-dir data --secrets-key $key
        echo "secrets-key = '$key'" >metad.toml
        hides $key metad --id 1 --peers 1=127.0.0.1:1 --data-dir data --config metad.toml
        pem=$(cat c.key); line=$(sed -n 2p c.key | cut -c 1-30)
        HOLDFAST_TLS_KEY=$pem hides $line holdfast status --tls-ca ca.pem --tls-cert c.pem
        hides $line holdfast gateway --accounts /dev/null --cert-file c.pem --key-file="$pem"
        hides hunter22 holdfast gateway --accounts 'secret = "hunter22"'
        hides hunter22 holdfast status holdfast_token_hunter22.; says --token-file
        hides hunter22 holdfast mount holdfast_token_hunter22. m
        hides hunter22 holdfast status redis://user:hunter22@host/1
        hides hunter22 holdfast join -- $'-----BEGIN HOLDFAST INVITATION-----\nhunter22\n-----END'
        hides hunter22 holdfast config --credentials-file AWS_SECRET_ACCESS_KEY=hunter22"#;
    run(&Scene::start("--encrypt-key key"), script);
}

#[test]
fn a_key_from_paper_or_mail_opens_its_volume_and_a_damaged_one_is_explained() {
    let script = r#"key=$(cat key); export HOLDFAST_ENCRYPT_KEY=typed; umask 077; echo text >$A/f
        for form in "${key::40}\n${key:40}" "$(sed 's/..../& /g' key)" "'$key'" "Key of the volume:\n$key" \
            "> ${key^^}" "KEY=$key" "$(sed 's/../&:/g' key)"; do
            printf "$form" >typed; holdfast export / --bucket $PWD/out; grep text out/f; rm -r out
        done
        damaged() { printf "$1" >typed; fails 2 holdfast config --encrypt-key typed; says "$2"; ! says sealing-key; }
        damaged ${key:1} 'line 1: the key has 63 hex digits'
        damaged "Key:\n${key::9}O${key:10}" 'line 2: character 10 of the key'
        damaged '' 'the file has no key'"#;
    let mut scene = Scene::start("--encrypt-key key");
    scene.mount("--encrypt-key $DIR/key");
    scene.sh(script);
}

#[test]
fn a_misspelt_variable_of_a_key_makes_no_plain_volume_or_backup() {
    let script = r#"export HOLDFAST_ENV_FILE=client.env
        for line in HOLDFAST_ENCRYPTION_KEY=k HOLDFAST_ENCRYPT_KEY_FILE=k HOLDFST_ENCRYPT_KEY=k; do
            echo $line >client.env; fails 2 new a; says 'call it HOLDFAST_ENCRYPT_KEY'
        done
        echo 'HOLDFAST_ENCRYPT_KEY: k' >client.env; fails 2 new a; says 'line 1'; rm client.env
        HOLDFAST_ENCRYPTION_KEY=k fails 2 new a; HOLDFAST_ENCRYPTION_KEY=k holdfast status
        HOLDFAST_BACKUPS_KEY=k fails 2 holdfast backup; says 'call it HOLDFAST_BACKUP_KEY'
        fails 1 holdfast status $HOLDFAST_META-a
        HOLDFAST_KEYS_SERVICE_HOST=h HOLDFAST_GATEWAY_PORT_9000_TCP=t HOLDFAST_SNAPSHOT_KEEP=3 new a"#;
    run(&Scene::start(""), script);
}

#[test]
fn a_lifetime_needs_a_unit() {
    Scene::start("").sh(r#"for words in 'invite --client laptop --expires 7' 'token create /job --for 2' \
            'token extend file --for 2' 'config --history 7' 'config --keep-changes 1'; do
            fails 2 holdfast $words; says 'write a unit'
        done
        holdfast config --history 7d; holdfast config --history 0"#);
}
