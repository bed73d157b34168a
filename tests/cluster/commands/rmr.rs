//! `holdfast rmr` takes its paths as `rm -r` does: it removes no more, and goes on behind a failure.

use holdfast_tests::process::{self, Ended};
use holdfast_tests::shared;
use std::fs;
use std::path::Path;

fn holdfast(dir: &Path, args: &[&str]) -> Ended {
    let mut command = process::command("holdfast");
    command.current_dir(dir).args(args);
    process::run(command)
}

#[test]
fn a_path_that_names_no_entry_removes_nothing() {
    let dir = shared::fresh_dir();
    fs::create_dir_all(dir.join("a/b")).expect("makes");
    fs::write(dir.join("a/b/f"), "").expect("writes");
    std::os::unix::fs::symlink("a", dir.join("link")).expect("links");
    for path in ["a/b/.", "a/b/./", "a/b/.//.", "a/b/..", "a/b/../", ".", "link/.", "a/b/f/."] {
        holdfast(&dir, &["rmr", path]).refused(1, "must end with a name");
    }
    for path in ["link/", "a/b/f/"] {
        holdfast(&dir, &["rmr", path]).refused(1, "not a directory");
    }
    holdfast(&dir, &["clone", "a", "new/."]).refused(1, "must end with a name");
    assert!(dir.join("link/b/f").exists() && !dir.join("new").exists());
    holdfast(&dir, &["rmr", "./a/b/../b//", "link"]).ok("rmr");
    assert!(dir.join("a").exists() && !dir.join("a/b").exists() && !dir.join("link").exists());
}

#[test]
fn each_path_that_fails_is_named_and_the_others_are_removed() {
    let dir = shared::fresh_dir();
    ["one", "two", "three"].iter().for_each(|name| fs::create_dir(dir.join(name)).expect("makes"));
    let ended = holdfast(&dir, &["rmr", "one", "missing", "two", "gone/too", "three"]);
    assert_eq!((ended.code, ended.stderr.lines().count()), (Some(1), 2), "{}", ended.stderr);
    assert!(ended.stderr.contains("missing") && ended.stderr.contains("gone/too"), "{}", ended.stderr);
    assert_eq!(fs::read_dir(&dir).expect("lists").count(), 0);
}
