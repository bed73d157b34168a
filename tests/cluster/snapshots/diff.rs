//! `holdfast diff`: what it lists, and what it does not read.

use crate::commands::trees::holdfast;
use crate::snapshots::tree_clones::bash;
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use serde_json::{Value, json};

fn lines(mount: &Mount, arguments: &str) -> Vec<String> {
    let said = bash(mount, &format!("$0 diff {arguments}")).ok("diff").stdout;
    let mut lines: Vec<_> = said.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn each_kind_of_difference_has_its_line() {
    let (_, mount) = shared::own_volume();
    let script = r"mkdir -p d/{gone,kind,many}; cd d; touch gone/f kind/f many/{1..400}; ln -s a link
        for f in same grown forged rewritten mode owner xattr; do echo old >$f; done; touch -d 2020-01-01 forged rewritten
        $0 snapshot . --label a; rm -r gone kind many/77; touch kind $'new\n\xff'; ln -sfn b link; echo more >>grown
        echo new >forged; echo old >rewritten; touch -d 2020-01-01 forged rewritten
        chmod 600 mode; chown 7 owner; setfattr -n user.a xattr; $0 snapshot . --label b";
    bash(&mount, script).ok("two snapshots");
    let expected = [
        "+ kind",
        r"+ new\n\xff",
        "- gone/",
        "- gone/f",
        "- kind/",
        "- kind/f",
        "- many/77",
        "M forged  (data)",
        "M grown  (data, mtime)",
        "M link  (target, mtime)",
        "M mode  (mode)",
        "M owner  (owner)",
        "M xattr  (xattrs)",
    ];
    assert_eq!(lines(&mount, "d/.snapshots/a-* d/.snapshots/b-*"), expected);
    assert_eq!(lines(&mount, "d/.snapshots/a-* d"), expected);
    let all = lines(&mount, "--json d/.snapshots/a-* d");
    let all: Vec<Value> = all.iter().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert!(all.contains(&json!({"change": "changed", "path": "mode", "size": 4, "type": "file", "what": ["mode"]})));
    assert!(all.iter().any(|line| line["path_base64"] == "bmV3Cv8="));
}

#[test]
fn data_that_both_share_is_not_read() {
    let (meta, mount) = shared::own_volume();
    bash(&mount, "mkdir d; head -c 9M /dev/urandom | tee d/f >d/g; $0 clone d e; sync d/f d/g").ok("files");
    for object in bash(&mount, &format!("find {} -path '*/chunks/*' -type f", shared::bucket_of(&meta).display()))
        .ok("find")
        .stdout
        .lines()
    {
        std::fs::remove_file(object).expect("removes");
    }
    let patch = |file: &str, text: &str| {
        format!("echo {text} | dd of={file} bs=4096 seek=99 conv=notrunc,sync; touch -r d/g {file}")
    };
    let patches =
        [patch("d/f", "a"), patch("e/f", "a"), patch("d/g", "a"), patch("e/g", "b"), "touch -r d/g d/f e/f".into()];
    bash(&mount, &patches.join(";")).ok("patches");
    assert_eq!(lines(&Mount::start_with(&meta, &["--read-ahead", "0"]), "d e"), ["M g  (data)"]);
}

#[test]
fn what_cannot_be_compared_is_named_and_fails_the_command() {
    let (meta, mount) = shared::own_volume();
    bash(&mount, "mkdir -p a/closed b/closed b/open; touch b/closed/secret; chmod 744 {a,b}/closed; chmod 755 .")
        .ok("files");
    let [a, b] = ["a", "b"].map(|dir| mount.path(dir).display().to_string());
    assert_eq!(holdfast(&["diff", &a, &b], 1000).refused(1, "closed: Permission denied").stdout, "+ open/\n");
    holdfast(&["diff", &a, &Mount::start(&meta).dir.to_string_lossy()], 0).refused(1, "the same holdfast mount");
    holdfast(&["diff", &a, "/usr"], 0).refused(1, "not on a holdfast mount");
}
