//! The keys of `init` belong to single volumes.

use super::{Home, RESTORE};
use holdfast_admin::authority::new_sealing_key;
use holdfast_tests::files::write_key;
use holdfast_tests::process;
use std::fs;

fn home_with_keys() -> Home {
    let home = Home::new();
    for name in ["one.key", "two.key"] {
        write_key(home.root.join(name), new_sealing_key());
    }
    home
}

#[test]
fn the_keys_of_a_second_volume_do_not_spread_and_all_volumes_come_back() {
    let mut home = home_with_keys();
    home.running(&["--bucket", "./bucket"], || fs::write(home.path("file"), "data").unwrap());
    home.volume = "payroll";
    home.running(&["--bucket", "./bucket", "--backup-key", "one.key", "--encrypt-key", "two.key"], || {
        fs::write(home.path("file"), "payroll").unwrap();
        home.command(&["backup", "data"]).ok("a plain backup");
        home.command(&["fsck", "payroll", "--deep"]).ok("commands find both keys");
    });

    let mut new = home.beside("new");
    let listed = process::run(new.holdfast(&[&["init", "--dir", "new"], &RESTORE[..]].concat()));
    assert!(listed.stdout.contains("data, payroll") && listed.stderr.contains("--all"), "{}", listed.stderr);
    process::run(new.init(&[&RESTORE[..], &["--key-file", "two.key"]].concat())).refused(1, "two.key has another key");
    assert!(!new.dir.exists());

    new.volume = "--all";
    let without_keys = process::run(new.init(&RESTORE));
    assert!(without_keys.stderr.ends_with("above: payroll\n"), "{}", without_keys.stderr);
    assert!(without_keys.stdout.contains("may still run"));
    new.running(&[&RESTORE[..], &["--key-file", "one.key", "--key-file", "two.key"]].concat(), || {
        for name in ["data", "payroll"] {
            assert_eq!(fs::read_to_string(new.dir.join("mnt").join(name).join("file")).unwrap(), name);
        }
    });
}

#[test]
fn a_later_backup_key_is_in_use_when_init_is_ready_and_no_other_one_is_accepted() {
    let home = home_with_keys();
    home.running(&["--bucket", "./bucket"], || {});
    home.running(&["--backup-key", "one.key"], || {
        assert!(home.said().contains("stay readable"));
        process::run(home.beside("new").init(&RESTORE)).refused(1, "lacks the backup key");
        home.command(&["restore", "data", "--as", "copy"]).ok("restore finds the key");
    });
    process::run(home.init(&["--backup-key", "two.key"])).refused(1, "has another backup key");
}

#[test]
fn the_key_of_a_volume_is_enough_to_restore_it_and_nothing_less_is() {
    let home = home_with_keys();
    home.running(&["--bucket", "./bucket", "--encrypt-key", "one.key"], || {
        fs::write(home.path("file"), "data").unwrap();
    });
    let new = home.beside("new");
    process::run(new.init(&[&RESTORE[..], &["--key-file", "two.key"]].concat())).refused(1, "lacks the data key");
    assert!(!new.dir.exists());
    new.running(&[&RESTORE[..], &["--key-file", "one.key"]].concat(), || {
        assert_eq!(fs::read_to_string(new.path("file")).unwrap(), "data");
    });
}
