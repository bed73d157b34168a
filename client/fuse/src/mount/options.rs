//! Options: parses the `-o` options of mount(8) and of fstab.
//! Pure: reads no files and no environment.

use fuser::MountOption;
use holdfast_vfs::Owners;
use holdfast_vfs::atimes::AtimePolicy;
use holdfast_vfs::ids::{self, IdMap};

/// Options of fstab that are meant for mount(8) or the init system. They are ignored here.
const FOR_OTHERS: [&str; 15] = [
    "defaults",
    "auto",
    "noauto",
    "nofail",
    "_netdev",
    "user",
    "nouser",
    "users",
    "owner",
    "group",
    "nolock",
    "lazytime",
    "export",
    "async",
    "default_permissions",
];
const KNOWN: &str = "ro, rw, [no]exec, [no]suid, [no]dev, [no]atime, [no]relatime, strictatime, nodiratime, export, \
                     sync, dirsync, allow_other, [no_]root_squash, anonuid=, anongid=, uidmap=LOCAL:VOLUME[:COUNT], \
                     gidmap=, context=, fscontext=, defcontext=, rootcontext=";

/// Options that map users and groups, named as in exports(5) and mount(8).
const OF_IDS: [&str; 4] = ["uidmap", "gidmap", "anonuid", "anongid"];
const SQUASH: [&str; 2] = ["root_squash", "no_root_squash"];
/// Labels for SELinux, which only the kernel reads.
const CONTEXTS: [&str; 4] = ["context", "fscontext", "defcontext", "rootcontext"];

/// The parsed options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountOptions {
    /// Flags for the kernel. Of two opposites, only the last one given is here.
    pub flags: Vec<MountOption>,
    pub read_only: bool,
    pub allow_other: bool,
    /// How a read changes atime. The kernel leaves that to a FUSE filesystem.
    pub atime: AtimePolicy,
    pub nodiratime: bool,
    /// How users and groups are mapped, and whether root acts as nobody.
    pub ids: IdMap,
    /// Mount also where the kernel breaks promises between machines.
    pub accepts_unsafe_kernel: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    #[error("unknown mount option \"{0}\": known are {KNOWN}")]
    Unknown(String),
    #[error("mount option \"{0}\" needs a value: {0}=VALUE")]
    NoValue(String),
    #[error("mount option {name}: {problem}")]
    BadValue { name: &'static str, problem: String },
}

impl MountOptions {
    /// Parses comma-separated lists. As in fstab, only an SELinux label in double quotes can contain a comma.
    ///
    /// # Errors
    /// An option that is unknown, lacks its value, or has an invalid one.
    pub fn parse(lists: &[String]) -> Result<MountOptions, OptionError> {
        let mut options = MountOptions::default();
        let words = || lists.iter().flat_map(|list| split(list)).map(str::trim);
        for option in words() {
            options.add(option)?;
        }
        options.ids = ids(words())?;
        Ok(options)
    }

    fn add(&mut self, option: &str) -> Result<(), OptionError> {
        if option.is_empty()
            || option.starts_with("x-")
            || option.starts_with("comment=")
            || FOR_OTHERS.contains(&option)
        {
            return Ok(());
        }
        if option.split_once('=').is_some_and(|(name, _)| OF_IDS.contains(&name)) || SQUASH.contains(&option) {
            return Ok(());
        }
        if let Some(name) = context_name(option) {
            return self.set_context(name, option);
        }
        if OF_IDS.contains(&option) || CONTEXTS.contains(&option) {
            return Err(OptionError::NoValue(option.to_owned()));
        }
        match option {
            "ro" => self.read_only = true,
            "rw" => self.read_only = false,
            "allow_other" => self.allow_other = true,
            "relatime" | "atime" => self.set_atime(AtimePolicy::Relatime),
            "strictatime" | "norelatime" => self.set_atime(AtimePolicy::Strictatime),
            "nodiratime" => self.nodiratime = true,
            "diratime" => self.nodiratime = false,
            "noatime" => self.set_atime(AtimePolicy::Noatime),
            _ => self.set_flag(flag(option).ok_or_else(|| OptionError::Unknown(option.to_owned()))?),
        }
        Ok(())
    }

    /// The kernel refuses two labels of one kind.
    fn set_context(&mut self, name: &'static str, option: &str) -> Result<(), OptionError> {
        if !option.matches('"').count().is_multiple_of(2) {
            return Err(OptionError::BadValue { name, problem: format!("{option} lacks its closing quote") });
        }
        self.flags.retain(|given| !matches!(given, MountOption::CUSTOM(given) if context_name(given) == Some(name)));
        self.flags.push(MountOption::CUSTOM(option.to_owned()));
        Ok(())
    }

    /// The kernel does nothing with noatime, but shows it in the mount table.
    fn set_atime(&mut self, policy: AtimePolicy) {
        self.atime = policy;
        self.flags.retain(|given| *given != MountOption::NoAtime);
        if policy == AtimePolicy::Noatime {
            self.flags.push(MountOption::NoAtime);
        }
    }

    fn set_flag(&mut self, flag: MountOption) {
        let opposite = opposite(&flag);
        self.flags.retain(|given| *given != flag && Some(given) != opposite.as_ref());
        self.flags.push(flag);
    }

    /// Whether programs expect that each change is durable when it returns.
    pub fn waits(&self) -> bool {
        self.flags.iter().any(|flag| matches!(flag, MountOption::Sync | MountOption::DirSync))
    }
}

fn context_name(option: &str) -> Option<&'static str> {
    let (name, _) = option.trim_start().split_once('=')?;
    CONTEXTS.into_iter().find(|known| *known == name)
}

/// The options in a list. A label such as `context="system_u:object_r:nfs_t:s0:c1,c2"` stays whole.
pub fn split(list: &str) -> Vec<&str> {
    let mut options = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (at, letter) in list.char_indices() {
        if letter == '"' && context_name(&list[start..at]).is_some() {
            is_quoted = !is_quoted;
        } else if letter == ',' && !is_quoted {
            options.push(&list[start..at]);
            start = at + 1;
        }
    }
    options.push(&list[start..]);
    options
}

/// The option that also closes a mount by root to other users.
pub const OWNER_ONLY: &str = "allow_other=false";

/// Stands for that option in `MountOptions::flags`. The kernel does not get it.
pub fn owner_only() -> MountOption {
    MountOption::CUSTOM(OWNER_ONLY.to_owned())
}

/// The map of users and groups that the options ask for.
fn ids<'a>(words: impl Iterator<Item = &'a str> + Clone) -> Result<IdMap, OptionError> {
    let values = |wanted: &'static str| {
        words.clone().filter_map(|word| word.split_once('=')).filter(move |(name, _)| *name == wanted)
    };
    let ranges = |name: &'static str| {
        let ranges = ids::parse_ranges(values(name).map(|(_, value)| value));
        ranges.map_err(|problem| OptionError::BadValue { name, problem })
    };
    let anon = |name: &'static str| match values(name).last() {
        Some((_, value)) => value
            .parse::<u32>()
            .map_err(|_| OptionError::BadValue { name, problem: format!("\"{value}\" is not a user or group id") }),
        None => Ok(ids::ANON_ID),
    };
    let squashed = words.clone().filter(|word| SQUASH.contains(word)).last() == Some("root_squash");
    let anon = Owners { uid: anon("anonuid")?, gid: anon("anongid")? };
    Ok(IdMap { uids: ranges("uidmap")?, gids: ranges("gidmap")?, squash: squashed.then_some(anon) })
}

fn flag(option: &str) -> Option<MountOption> {
    Some(match option {
        "exec" => MountOption::Exec,
        "noexec" => MountOption::NoExec,
        "suid" => MountOption::Suid,
        "nosuid" => MountOption::NoSuid,
        "dev" => MountOption::Dev,
        "nodev" => MountOption::NoDev,
        "sync" => MountOption::Sync,
        "dirsync" => MountOption::DirSync,
        _ => return None,
    })
}

fn opposite(flag: &MountOption) -> Option<MountOption> {
    Some(match flag {
        MountOption::Exec => MountOption::NoExec,
        MountOption::NoExec => MountOption::Exec,
        MountOption::Suid => MountOption::NoSuid,
        MountOption::NoSuid => MountOption::Suid,
        MountOption::Dev => MountOption::NoDev,
        MountOption::NoDev => MountOption::Dev,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(list: &str) -> Result<MountOptions, OptionError> {
        MountOptions::parse(&[list.to_owned()])
    }

    #[test]
    fn the_last_of_two_opposites_counts() {
        let options = parse("noexec,ro,exec,rw,nosuid").expect("parses");
        assert_eq!(options.flags, [MountOption::Exec, MountOption::NoSuid]);
        assert!(!options.read_only);
    }

    #[test]
    fn the_last_word_on_access_times_counts() {
        assert_eq!(parse("").expect("parses").atime, AtimePolicy::Relatime);
        assert_eq!(parse("noatime,strictatime").expect("parses").atime, AtimePolicy::Strictatime);
        let none = parse("relatime,noatime").expect("parses");
        assert_eq!((none.atime, none.flags), (AtimePolicy::Noatime, vec![MountOption::NoAtime]));
    }

    #[test]
    fn users_may_have_other_numbers_and_root_be_nobody() {
        let options = parse("uidmap=1000:5000:10,uidmap=7:8,gidmap=100:200,root_squash,anonuid=99").expect("parses");
        assert_eq!((options.ids.uid_to_volume(1003), options.ids.uid_to_volume(7)), (5003, 8));
        assert_eq!((options.ids.gid_to_volume(100), options.ids.squash), (200, Some(Owners { uid: 99, gid: 65534 })));
        assert_eq!(parse("root_squash,no_root_squash").expect("parses").ids, IdMap::default());
        assert!(matches!(parse("uidmap=1000"), Err(OptionError::BadValue { name: "uidmap", .. })));
        assert!(matches!(parse("anongid=nobody"), Err(OptionError::BadValue { name: "anongid", .. })));
        assert_eq!(parse("uidmap"), Err(OptionError::NoValue("uidmap".into())));
    }

    #[test]
    fn an_fstab_line_passes_what_is_meant_for_others() {
        let options = parse("defaults,_netdev,nofail,x-systemd.automount,comment=hello,noatime").expect("parses");
        assert_eq!(options.flags, [MountOption::NoAtime]);
    }

    #[test]
    fn the_last_selinux_label_of_each_kind_goes_to_the_kernel_with_its_commas() {
        let options = parse(r#"context=a,fscontext=b,context="u:r:t:s0:c1,c2",ro"#).expect("parses");
        let expected = ["fscontext=b", r#"context="u:r:t:s0:c1,c2""#].map(|label| MountOption::CUSTOM(label.into()));
        assert_eq!(options.flags, expected);
        assert!(options.read_only);
        assert!(matches!(parse(r#"context="a,ro"#), Err(OptionError::BadValue { name: "context", .. })));
    }

    #[test]
    fn an_unknown_option_is_named_together_with_the_known_ones() {
        let error = parse("ro,compress").expect_err("unknown").to_string();
        assert!(error.contains("\"compress\"") && error.contains("[no]exec"), "{error}");
    }
}
