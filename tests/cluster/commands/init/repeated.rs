//! A repeated `init` ignores no flag in silence.

use super::Home;
use holdfast_tests::process;
use std::fs;

#[test]
fn a_flag_that_differs_from_the_volume_is_refused() {
    let home = Home::new();
    let flags = ["--trash-days", "30", "--mode", "1777", "--owner", "0:0"];
    home.running(&flags, || {});
    for (flags, words) in [
        (["--trash-days", "7"], "with --trash-days 30"),
        (["--mode", "755"], "with --mode 1777"),
        (["--owner", "7:7"], "with --owner 0:0"),
        (["--region", "far"], "with --option region="),
    ] {
        process::run(home.init(&flags)).refused(1, words);
    }
    home.running(&flags, || {});
}

#[test]
fn a_data_key_for_a_plain_volume_is_refused_also_at_its_restore() {
    let home = Home::new();
    home.running(&["--bucket", "./bucket"], || {});
    let key = home.root.join("key");
    holdfast_admin::authority::write(&key, &holdfast_admin::authority::new_sealing_key(), 0o600).unwrap();
    process::run(home.init(&["--encrypt-key", "key"])).refused(1, "exists without encryption");
    fs::remove_dir_all(&home.dir).unwrap();
    let restore = [&super::RESTORE[..], &["--encrypt-key", "key"]].concat();
    let restored = process::run(home.init(&restore));
    assert!(restored.code == Some(1) && restored.stderr.contains("exists without encryption"), "{}", restored.stderr);
}
