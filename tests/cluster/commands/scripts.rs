//! Each command prints JSON on request, can be repeated, and says whether it has changed anything. The program's help
//! gives the commands, so a new one needs a line in `WALK` or in an exception. names.rs takes the same walk.

use crate::security::renewal::Site;
use holdfast_tests::help::Help;

/// Each function runs a command with --json. Those that change something run it twice.
pub(super) const FUNCTIONS: &str = r#"
reads() { holdfast "$@" --json >out; jq -es 'length > 0' out; }
judges() { holdfast "$@" --json >out || [ $? = 1 ]; jq -es 'length == 1' out; }
tells() { reads "${@:2}"; jq -es "last.changed == $1" out; }
changes() { tells true "$@"; tells false "$@"; }
keeps() { tells false "$@"; tells false "$@"; }
renews() { tells true "$@"; tells true "$@"; }
protects() { tells true "$@"; fails 1 holdfast "$@" --json; }
key() { touch keys/$1; printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' $1 $AWS_SECRET_ACCESS_KEY >$1.env; }
"#;

/// `judges`: a finding gives exit code 1. `keeps`: there is nothing to change. `renews`: each run makes something new.
/// `protects`: the repetition is refused, because it would replace files.
pub(super) const WALK: &str = r#"
umask 077; M=$(realpath client/mnt); mkdir $M/team source exported; cp data $M/team; cp data source
changes config vol --capacity 1T
holdfast config vol --keep-changes 1h --trash-days 1
reads status vol
reads volumes
judges doctor
changes quota set $M/team --capacity 1G
reads quota get $M/team
reads quota list vol
changes quota remove $M/team
protects clone $M/team $M/copy
renews snapshot $M/team
touch $M/copy/new
reads diff $M/team $M/copy
reads watch $M/copy --since oldest --once
reads info $M/team/data
reads summary $M
reads usage $M
reads who $M/team/data
reads versions $M/team/data
reads quota mine $M/team
changes config vol --snapshot-dir $M/team --snapshot-every 1d --snapshot-keep 2
reads warmup $M/team
reads stats $M
reads top vol
renews debug $M --output debug.tar.gz
changes rmr $M/copy --if-exists
changes untrash $M/copy --if-exists
holdfast backup vol; at=$(holdfast backup vol --list | tail -n 1 | cut -d ' ' -f 1); sleep 1; rm $M/copy/new
changes undo $M/copy --at $at --yes
changes import $M/imported --bucket ./source
changes import $M/imported --copy
changes export $M/team --bucket ./exported

changes format other --no-sync --bucket ./objects
fails 1 holdfast format other --no-sync --bucket ./objects --trash-days 3; says 'exists already'
renews backup other
made=$(jq -r .made out)
changes backup other --pin $made
changes backup other --unpin $made
keeps backup other --release $made
keeps backup other --delete 2020-01-01T00:00:00Z --if-exists
protects restore other --as again
keeps fsck other --repair
keeps gc other --delete
keeps owner other
renews dump other --output dumped
changes replica add other far --no-sync --bucket ./far
reads replica list other
holdfast backup other --follow --replica far &>copier.log & trap 'kill $!' EXIT
reads replica wait other far
kill $!; wait $!; trap - EXIT
changes replica remove other far
changes destroy other --confirm other --keep-objects
protects load other dumped --no-sync --bucket ./objects --yes

key READER; key NEW
reads keys policy vol reader
changes keys set vol --reader-credentials-file READER.env
judges keys check vol
changes keys remove vol
changes keys replace OLD --credentials-file NEW.env --if-exists
renews token create $M/team --for 1h --proxy proxy.invalid
token=$(jq -r .id out)
reads token list vol
changes token extend vol $token --metadata 1G
changes token revoke vol $token
changes access grant viewer --subdir $M/team
reads access list
changes access revoke vol viewer --if-exists
changes access open
changes access enforce --yes

changes cert authority --dir ca
renews cert node meta1 --dir ca
renews cert client laptop --dir ca
renews cert proxy edge --dir ca
renews cert cache gpu --dir ca
renews cert admin ann --dir ca
renews cert monitor prometheus --dir ca
reads cert sealing-key
reads cert show ca/laptop.pem
reads cert list
changes cert revoke ca/laptop.pem
changes cert revoke ca/laptop.pem --undo --if-exists
renews setup meta1 --dir second

reads machines
reads cluster status
reads cluster wait
reads cluster verify
renews cluster checkpoint
keeps cluster transfer-leader --to 1
changes cluster add 2=$N2 --no-wait
changes cluster remove 2 --yes --if-exists
renews remount $M
session=$(holdfast status vol | jq --arg dir $M '.sessions[] | select(.mountpoint == $dir) | .session')
changes cluster evict $session --if-exists
changes umount $M --if-exists
"#;

/// Servers, and the jobs that the Helm chart runs. They print only a log.
const SERVERS: [&str; 7] = ["mount", "gateway", "webdav", "proxy", "cache", "upkeep", "csi"];

/// They take --json, but are not run here.
const NOT_WALKED: [(&str, &str); 5] = [
    ("init invite join attach detach leave", "they need systemd or several machines: tests/suites/machines/init.sh"),
    ("renew", "it needs an installation: init.rs"),
    ("bench bench-meta bench-fleet objbench", "they measure for long, and leave nothing behind"),
    ("profile", "it reports until it is stopped"),
    ("compact", "it prints an object for each file that it has changed, and none if there is none"),
];

/// The commands that have no subcommands, and whether each takes --json.
fn commands(words: &[&str]) -> Vec<(String, bool)> {
    let help = Help::of("holdfast", words);
    if help.commands.is_empty() {
        return vec![(words.join(" "), help.flags.iter().any(|flag| flag.long() == Some("json")))];
    }
    help.commands.iter().flat_map(|command| commands(&[words, &[command.name.as_str()]].concat())).collect()
}

fn is_walked(name: &str) -> bool {
    let verbs = ["reads", "judges", "changes", "keeps", "renews", "protects"];
    let mut steps = WALK.lines().filter_map(|line| line.split_once(' ')).filter(|(verb, _)| verbs.contains(verb));
    steps.any(|(_, command)| format!("{command} ").starts_with(&format!("{name} ")))
}

#[test]
fn each_command_takes_json_and_is_walked_or_has_a_reason() {
    let mut all = commands(&[]);
    assert!(all.len() > 70, "the commands were not found: {all:?}");
    all.retain(|(name, _)| !SERVERS.iter().any(|server| name.split(' ').next() == Some(*server)));
    let has_reason = |name: &str| NOT_WALKED.iter().any(|(names, _)| names.split(' ').any(|other| other == name));
    all.retain(|(name, takes_json)| !(*takes_json && (is_walked(name) || has_reason(name))));
    assert!(all.is_empty(), "these lack --json, or a line in the walk: {all:?}");
}

#[test]
fn each_command_prints_json_and_says_whether_a_repetition_has_changed_anything() {
    let site = Site::start(1);
    let _mount = site.mount("client", &[]);
    site.sh(&format!("{FUNCTIONS}{WALK}"));
}

#[test]
fn one_command_lists_nodes_and_clients_with_their_versions_grants_and_certificates() {
    let site = Site::start(1);
    let _mount = site.mount("client", &[]);
    site.sh(r#"
        holdfast cert client stolen --dir holdfast-setup/authority
        holdfast cert revoke holdfast-setup/authority/stolen.pem
        holdfast machines --json >all
        has() { jq -e --arg name $1 ".machines[] | select(.name == \$name) | $2" all; }
        has 127.0.0.1 '.role == "node" and .state == "voter" and .versions != [] and .certificates != []'
        has client '.state == "connected" and .versions != [] and .volumes == ["vol"] and .certificates != []'
        has cache@cache '.state == "offline" and .grants[0].volume == "vol" and .grants[0].read_only'
        has stolen '.state == "revoked"'
        works holdfast machines; says 'read and write all of vol'
        fails 1 on client machines; says 'no administrator'"#);
}
