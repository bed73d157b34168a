//! Quotas of users and groups: what they count and refuse. clone/meanwhile_test.rs has them among random changes.

use crate::apply::test_fs::TestFs;
use holdfast_proto::account::Account;
use holdfast_proto::{FsErrno, ROOT_INO, pb};

fn limit(fs: &mut TestFs, account: Account, capacity_bytes: u64, inodes_max: u64) -> Result<pb::Empty, FsErrno> {
    fs.mutate(pb::SetQuotaOp { ino: account.number(), limits: Some(pb::QuotaLimits { capacity_bytes, inodes_max }) })
}

fn used(fs: &TestFs, account: Account) -> (u64, u64, bool) {
    fs.check();
    let quota = fs.ask(pb::QuotasQuery { ino: account.number(), after: 0 }).expect("answers").quotas[0];
    (quota.used_bytes, quota.used_inodes, quota.is_counting)
}

#[test]
fn an_account_is_filled_to_its_limits_and_the_trash_does_not_count() {
    for account in [Account::User(7), Account::Group(8)] {
        let mut fs = TestFs::new();
        fs.keep_removed(1);
        limit(&mut fs, account, 100, 2).expect("limits");
        let gift = fs.create("gift", 0o644).expect("creates").ino;
        fs.become_user(7, 8);
        assert_eq!(limit(&mut fs, account, 0, 0), Err(FsErrno::Perm));
        let file = fs.create("f", 0o644).expect("creates").ino;
        fs.mkdir("d", 0o755).expect("makes");
        fs.write(file, 0, 100).expect("fits");
        fs.link(file, ROOT_INO, "g").expect("counts once");
        assert_eq!(fs.write(file, 100, 1), Err(FsErrno::DQuot));
        assert_eq!(fs.truncate(file, 101), Err(FsErrno::DQuot));
        assert_eq!(fs.symlink("s", "f"), Err(FsErrno::DQuot));
        fs.become_user(0, 0);
        assert_eq!(fs.chown(gift, 7, 8), Err(FsErrno::DQuot));
        assert_eq!(used(&fs, account), (100, 2, false));
        limit(&mut fs, account, 10, 2).expect("limits");
        fs.truncate(file, 50).expect("shrinks above the limit");
        fs.unlink("f").and_then(|_| fs.unlink("g")).expect("removes");
        assert_eq!(used(&fs, account), (0, 1, false));
    }
}

#[test]
fn only_the_snapshots_of_root_count_for_nobody() {
    let mut fs = TestFs::new();
    fs.become_user(7, 8);
    let home = fs.mkdir("home", 0o755).expect("makes").ino;
    let snapshot = |fs: &mut TestFs, name: &'static str| {
        let id = fs.mutate(pb::BeginCloneOp { ino: home, parent: ROOT_INO, name: name.into(), read_only: true })?.id;
        while !fs.mutate(pb::ContinueCloneOp { id })?.is_whole {}
        fs.mutate(pb::FinishCloneOp { id, parent: ROOT_INO, name: name.into() }).map(drop)
    };
    snapshot(&mut fs, "own").expect("clones");
    fs.become_user(0, 0);
    limit(&mut fs, Account::User(7), 0, 2).expect("limits");
    assert_eq!(snapshot(&mut fs, "of root"), Ok(()));
    assert_eq!(used(&fs, Account::User(7)), (0, 2, false));
    fs.become_user(7, 8);
    assert_eq!(snapshot(&mut fs, "more"), Err(FsErrno::DQuot));
}

#[test]
fn a_new_quota_counts_in_steps_while_files_change() {
    let mut fs = TestFs::new();
    let files: Vec<_> = (0..9).map(|name| fs.create(&name.to_string(), 0o644).expect("creates").ino).collect();
    fs.work_little(0, 3);
    limit(&mut fs, Account::User(0), 1000, 0).expect("limits");
    for file in files {
        fs.truncate(file, 10).expect("grows");
    }
    assert_eq!(used(&fs, Account::User(0)), (20, 2, true));
    while fs.chore() {}
    assert_eq!(used(&fs, Account::User(0)), (90, 9, false));
}
