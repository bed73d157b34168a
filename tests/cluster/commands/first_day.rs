//! What a new user types is understood, or answered with its real cause.

use holdfast_tests::ports;
use holdfast_tests::scene::{OpenBucket, Scene};

#[test]
fn the_help_begins_with_init_and_a_typo_gets_a_suggestion() {
    Scene::start("").sh(r#"
        for word in --help -h help; do works holdfast $word; grep -m1 '^  ' said | grep '^  init '; done
        fails 2 holdfast; says 'Commands to keep data safe:'
        fails 2 holdfast unmount; says "'umount'"
        fails 2 holdfast volumes --jsno; says "'--json'"; [ $(wc -l <said) = 1 ]"#);
}

#[test]
fn a_name_or_a_mount_point_is_enough_for_a_volume() {
    let mut scene = Scene::start("");
    scene.mount("");
    scene.sh(r#"
        holdfast format other --no-sync --bucket ./objects
        works holdfast status other; says '"other"'
        fails 2 holdfast format unclear --bucket word; says 'add --storage'
        mkdir source $A/below; echo a >source/a
        holdfast import $A/y --bucket ./source; [ -f $A/y/a ]
        works holdfast import /x --bucket ./source; [ $(grep -c 'mount point' said) = 0 ]
        unset HOLDFAST_META; ln -s $A link
        for place in $A $A/ ./link; do works holdfast status $place; says '"vol"'; done
        works holdfast dump $A; says below
        holdfast quota set $A --uid 7 --inodes 9
        fails 2 holdfast status $A/below; says 'not the mount point'"#);
}

#[test]
fn a_new_volume_says_so_if_nothing_backs_it_up() {
    Scene::start("").sh(r#"
        holdfast format other --no-sync --bucket ./objects 2>said; says 'nothing backs up'
        holdfast dump other ./dumped; holdfast destroy other --confirm other --keep-objects
        holdfast load other dumped --no-sync --bucket ./objects --yes 2>said; says 'nothing backs up'
        holdfast upkeep &>upkeep.log & trap "kill $!" EXIT
        until holdfast status | grep '"leased_until": "'; do sleep 0.1; done
        works holdfast format third --no-sync --bucket ./objects; [ $(grep -c 'nothing backs up' said) = 0 ]"#);
}

#[test]
fn a_past_moment_needs_a_backup_and_has_many_spellings() {
    Scene::start("").sh(r#"
        mkdir out; past() { holdfast export / --bucket ./out --at "$@"; }
        fails 1 past latest; says 'none was made yet'
        mv $BUCKET $BUCKET.away; fails 1 past latest; says 'is its disk mounted'; mv $BUCKET.away $BUCKET
        holdfast backup --backup-key key
        export TZ=CET-1CEST,M3.5.0,M10.5.0/3 LC_ALL=C
        for time in "$(date)" "$(date -u)" "$(date -R)" "$(date +@%s)" '0 seconds ago'; do
            past "$time" --backup-key key --from-bucket $BUCKET
        done
        fails 1 past '10 minutes ago' --backup-key key; says 'the oldest backup is of'
        fails 2 holdfast backup --pin soon; says 'holdfast: "soon" is not a time'"#);
}

/// jiff leaves the names below posix/ out of the system's database.
#[test]
fn a_local_time_is_read_in_a_zone_of_the_posix_folder() {
    Scene::start("").sh(r#"
        for zone in Europe/Berlin posix/Europe/Berlin :posix/Europe/Berlin; do
            TZ=$zone fails 2 holdfast backup --pin '2026-10-25 02:30'; says 'add the offset, +02:00 or +01:00'
        done
        TZ=posix/Europe/Nowhere fails 2 holdfast backup --pin '2026-10-25 02:30'; says 'TZ names no known zone'"#);
}

#[test]
fn downloaded_keys_work_and_a_mistyped_secret_is_named() {
    let (mut scene, bucket) = (Scene::start(""), OpenBucket::start());
    scene.use_store(&bucket.config);
    scene.sh(r#"
        umask 077; keys=($AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY); unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY
        printf '\xef\xbb\xbfAccess key ID,Secret access key\r\n%s,%s\r\n' "${keys[@]}" >keys.csv
        printf '{"accessKey":"%s","secretKey":"%s"}' "${keys[@]}" >keys.json
        printf '{"accessKey":"%s","secretKey":"%s-typo"}' "${keys[@]}" >typo.json
        for file in keys.csv keys.json; do holdfast format ${file#*.} $FROM --credentials-file $file; done
        fails 1 holdfast restore other $FROM --credentials-file typo.json; says 'the secret key is wrong'"#);
}

#[test]
fn a_closed_port_and_a_node_without_init_are_named() {
    let mut scene = Scene::start("");
    scene.variables.push(("FREE".to_owned(), format!("127.0.0.1:{}", ports::free_port())));
    scene.sh(r#"
        on_terminal() { python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' "$@" </dev/null; }
        export AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b HOLDFAST_LOG=info
        works on_terminal holdfast format other --storage s3 --bucket http://$FREE/b --option retry_deadline_ms=1000
        says 'is closed, trying again'; says 'nothing listens on that port'
        metad --id 1 --listen $FREE --peers 1=$FREE --data-dir node --admin-listen off --reserve-mib 8 &>said &
        trap "kill $!" EXIT
        until says 'exactly one node with --init'; do kill -0 $!; sleep 0.1; done
        rm said; fails 1 holdfast cluster status holdfast://$FREE; says 'in no cluster yet'"#);
}
