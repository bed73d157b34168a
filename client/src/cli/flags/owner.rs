//! Owner and permissions as people write them: `alice`, `alice:staff`, `1000:1000`, `2775`.

use nix::unistd::{Gid, Group, Uid, User, getegid, geteuid};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    pub fn of_this_process() -> Owner {
        Owner { uid: geteuid().as_raw(), gid: getegid().as_raw() }
    }
}

/// Parses `USER[:GROUP]`. The default is the user's own group.
///
/// # Errors
/// What is wrong, for clap.
pub fn parse(text: &str) -> Result<Owner, String> {
    let (user, group) = text.split_once(':').map_or((text, None), |(user, group)| (user, Some(group)));
    let uid = parse_user(user)?;
    let known = if user.parse::<u32>().is_ok() { User::from_uid(Uid::from_raw(uid)) } else { User::from_name(user) };
    let gid = match (group, known.ok().flatten()) {
        (Some(group), _) => parse_group(group)?,
        (None, Some(known)) => known.gid.as_raw(),
        (None, None) => return Err(format!("this machine has no user {user}: name the group too, e.g. {user}:{user}")),
    };
    Ok(Owner { uid, gid })
}

/// Parses the name or the number of a user.
///
/// # Errors
/// What is wrong, for clap.
pub fn parse_user(text: &str) -> Result<u32, String> {
    if let Ok(uid) = text.parse() {
        return Ok(uid);
    }
    let found = User::from_name(text).ok().flatten();
    found.map(|user| user.uid.as_raw()).ok_or_else(|| format!("this machine has no user \"{text}\""))
}

/// The same for a group.
///
/// # Errors
/// What is wrong, for clap.
pub fn parse_group(text: &str) -> Result<u32, String> {
    if let Ok(gid) = text.parse() {
        return Ok(gid);
    }
    let found = Group::from_name(text).ok().flatten();
    found.map(|group| group.gid.as_raw()).ok_or_else(|| format!("this machine has no group \"{text}\""))
}

/// None: this machine has no such user.
pub fn user_name(uid: u32) -> Option<String> {
    Some(User::from_uid(Uid::from_raw(uid)).ok()??.name)
}

pub fn group_name(gid: u32) -> Option<String> {
    Some(Group::from_gid(Gid::from_raw(gid)).ok()??.name)
}

/// Parses permission bits in octal: `755`, `0755`, `1777`.
///
/// # Errors
/// What is wrong, for clap.
pub fn parse_mode(text: &str) -> Result<u32, String> {
    match u32::from_str_radix(text, 8) {
        Ok(mode) if mode <= 0o7777 => Ok(mode),
        _ => Err(format!("\"{text}\" is not a mode: write it in octal, e.g. 755 or 1777")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_are_names_or_numbers() {
        assert_eq!(parse("root"), Ok(Owner { uid: 0, gid: 0 }));
        assert_eq!(parse("0"), Ok(Owner { uid: 0, gid: 0 }));
        assert_eq!(parse("root:12"), Ok(Owner { uid: 0, gid: 12 }));
        assert_eq!(parse("4294967000:7"), Ok(Owner { uid: 4_294_967_000, gid: 7 }));
        for text in ["", ":", "4294967000", "no such user", "root:no such group", "-1"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn modes_are_octal_permission_bits() {
        assert_eq!(parse_mode("755"), Ok(0o755));
        assert_eq!(parse_mode("01777"), Ok(0o1777));
        for text in ["", "888", "17777", "u+w", "-1"] {
            assert!(parse_mode(text).is_err(), "{text}");
        }
    }
}
