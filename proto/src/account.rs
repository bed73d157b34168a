//! Pure: accounts, which are the users and groups that can have a quota. The quota of a directory has the number of its
//! inode. The quota of an account has a number that no inode has.

use std::fmt;

/// The user and the group of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owners {
    pub uid: u32,
    pub gid: u32,
}

impl Owners {
    pub const ROOT: Owners = Owners { uid: 0, gid: 0 };
}

/// Upper halves of the numbers.
const USERS: u64 = 0x7000_0000;
const GROUPS: u64 = USERS + 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Account {
    User(u32),
    Group(u32),
}

impl Account {
    /// The number of its quota.
    pub fn number(self) -> u64 {
        match self {
            Account::User(uid) => USERS << 32 | u64::from(uid),
            Account::Group(gid) => GROUPS << 32 | u64::from(gid),
        }
    }

    /// None for the quota of a directory.
    pub fn of(number: u64) -> Option<Account> {
        match number >> 32 {
            USERS => Some(Account::User(number as u32)),
            GROUPS => Some(Account::Group(number as u32)),
            _ => None,
        }
    }
}

impl fmt::Display for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Account::User(uid) => write!(f, "user {uid}"),
            Account::Group(gid) => write!(f, "group {gid}"),
        }
    }
}
