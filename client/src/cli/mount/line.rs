//! The command line of a mount. `--NAME VALUE` and `-o NAME=VALUE` mean the same, and the background process and fstab
//! get what the user gave. All of that is derived from flags.rs, so no other file lists the options.

use super::flags::Args;
use crate::cli::flags::cache_dirs;
use crate::cli::flags::juicefs_table::{self, Kind};
use crate::cli::flags::truth;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args as _, Command, FromArgMatches, ValueHint};
use holdfast_common::error::ClientError;
use holdfast_flags::mount_options::own_options;
use holdfast_fuse::mount::options::{MountOptions, OWNER_ONLY, OptionError};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

#[derive(Clone, Debug, Default)]
pub struct Line {
    places: Vec<OsString>,
    /// By their long names, also those that came with `-o`. Paths are absolute.
    flags: BTreeMap<String, Option<OsString>>,
    /// Words of `-o` that are no flags.
    options: Vec<String>,
    /// Switches that `-o NAME=false` has turned off.
    turned_off: Vec<String>,
}

fn command() -> Command {
    Args::augment_args(Command::new("mount").no_binary_name(true))
}

/// One text for the values of a flag. The background process and fstab have another working directory.
fn joined<'a>(flag: &Arg, values: impl Iterator<Item = &'a OsStr>) -> OsString {
    let is_path = flag.get_value_hint() == ValueHint::AnyPath;
    let full = |value: &OsStr| {
        let path = match flag.get_long() {
            Some("cache-dir") => cache_dirs::absolute(value.as_ref()),
            _ => std::path::absolute(value),
        };
        path.ok().filter(|_| is_path).map_or_else(|| value.to_owned(), OsString::from)
    };
    let between = flag.get_value_delimiter().map(String::from).unwrap_or_default();
    values.map(full).collect::<Vec<_>>().join(OsStr::new(&between))
}

fn word(prefix: &str, name: &str, value: Option<&OsString>) -> OsString {
    let mut word = OsString::from(format!("{prefix}{name}"));
    word.extend(value.into_iter().flat_map(|value| [OsStr::new("="), value]));
    word
}

impl Line {
    /// The line of another process, for which the environment of this one does not count.
    ///
    /// # Errors
    /// Usage: these are no arguments of `holdfast mount`.
    pub fn of(args: &[OsString]) -> Result<Line, ClientError> {
        let line = command()
            .mut_args(without_variable)
            .try_get_matches_from(args)
            .and_then(|matches| Line::from_arg_matches(&matches));
        let first_line = |error: clap::Error| error.to_string().lines().next().unwrap_or_default().to_owned();
        line.map_err(|error| ClientError::Usage(format!("options of the running mount: {}", first_line(error))))
    }

    /// The volume, if it was given, and the directory.
    pub fn places(&self) -> &[OsString] {
        &self.places
    }

    /// This line with the flags and options of another one, and without these flags.
    ///
    /// # Errors
    /// Usage: one of `unset` is no option.
    pub fn changed(mut self, by: &Line, unset: &[String]) -> Result<Line, ClientError> {
        if let Some(name) = unset.iter().find(|name| own_options(&command()).all(|(own, _)| own != *name)) {
            return Err(ClientError::Usage(format!(
                "--unset {name}: a mount has no such option; name one like metrics"
            )));
        }
        self.flags.retain(|name, _| !unset.contains(name) && !by.turned_off.contains(name));
        self.flags.extend(by.flags.clone());
        self.options.retain(|option| !by.turned_off.contains(option) && !by.options.contains(option));
        self.options.extend(by.options.iter().cloned());
        Ok(self)
    }

    #[must_use]
    pub fn without(mut self, flags: &[&str]) -> Line {
        self.flags.retain(|name, _| !flags.contains(&name.as_str()));
        self
    }

    /// The words of `-o` that are no flags.
    pub fn options(&self) -> &[String] {
        &self.options
    }

    /// Whether the last word on `allow_other` turns it off.
    pub fn is_owner_only(&self) -> bool {
        self.options.iter().rfind(|option| option.starts_with("allow_other")).is_some_and(|option| option == OWNER_ONLY)
    }

    /// The value of a flag, as the user wrote it.
    pub fn value(&self, flag: &str) -> Option<&str> {
        self.flags.get(flag)?.as_deref()?.to_str()
    }

    pub fn set(&mut self, flag: &str, value: impl Into<OsString>) {
        self.flags.insert(flag.to_owned(), Some(value.into()));
    }

    pub fn has(&self, flag: &str) -> bool {
        self.flags.contains_key(flag)
    }

    /// Adds a flag, unless the user gave it.
    #[must_use]
    pub fn or(mut self, flag: &str, value: Option<OsString>) -> Line {
        self.or_flag(flag, value);
        self
    }

    /// The same in place.
    pub fn or_flag(&mut self, flag: &str, value: Option<OsString>) {
        self.flags.entry(flag.to_owned()).or_insert(value);
    }

    /// Names the volume, unless the user did.
    pub fn or_meta(&mut self, meta: &str) {
        if self.places.len() == 1 {
            self.places.insert(0, meta.into());
        }
    }

    /// Adds `-o NAME=VALUE`, unless the user gave that option.
    pub fn or_option(&mut self, name: &str, value: &str) {
        if self.options.iter().all(|option| option.split('=').next() != Some(name)) {
            self.options.push(format!("{name}={value}"));
        }
    }

    /// As arguments of `holdfast mount`, without volume and directory.
    pub fn arguments(&self) -> impl Iterator<Item = OsString> {
        let flags = self.flags.iter().map(|(name, value)| word("--", name, value.as_ref()));
        flags.chain(self.options.iter().map(|option| format!("--options={option}").into()))
    }

    /// As options of fstab.
    pub fn fstab_options(&self) -> Vec<String> {
        let command = command();
        let own = own_options(&command).filter_map(|(name, _)| {
            let value = self.flags.get(name)?.as_ref();
            Some(word("", if name == "read-only" { "ro" } else { name }, value).to_string_lossy().into_owned())
        });
        self.options.iter().cloned().chain(own).collect()
    }

    /// # Errors
    /// Usage: an option is unknown, or its value is missing or wrong.
    pub fn parse(&self) -> Result<(Args, MountOptions), ClientError> {
        let command = command();
        let words: Vec<_> = self.options.iter().filter(|option| *option != OWNER_ONLY).cloned().collect();
        let options = MountOptions::parse(&words).map_err(|error| {
            let own: Vec<_> = own_options(&command).map(|(name, _)| name).collect();
            ClientError::Usage(match &error {
                OptionError::Unknown(name) if own.contains(&&**name) => OptionError::NoValue(name.clone()).to_string(),
                OptionError::Unknown(option) => match of_juicefs(option).filter(|row| row.kind == Kind::Answered) {
                    Some(row) => format!("unknown mount option \"{option}\" ({})", row.here),
                    None => format!("{error}, {}", own.join(", ")),
                },
                _ => error.to_string(),
            })
        })?;
        let words = self.arguments().chain(["--".into()]).chain(self.places.iter().cloned());
        let args = command.try_get_matches_from(words).and_then(|matches| Args::from_arg_matches(&matches));
        // The flags were parsed once before, so the error is in an option.
        let args = args.map_err(|error| {
            let text = error.to_string();
            let what: Vec<_> = text.split("\n\n").take(1).flat_map(str::split_whitespace).skip(1).collect();
            ClientError::Usage(format!("mount option: {}", what.join(" ").replace("'--", "'")))
        })?;
        Ok((args, options))
    }

    fn add_option(&mut self, command: &Command, option: &str) {
        let (name, value) = option.split_once('=').map_or((option, None), |(name, value)| (name, Some(value)));
        let is_on = value.and_then(truth);
        self.turned_off.extend((is_on == Some(false)).then(|| name.to_owned()));
        match own_options(command).find(|(own, _)| *own == name) {
            Some((_, flag)) if is_on.is_some() && !flag.get_action().takes_values() => {
                self.flags.remove(name);
                self.flags.extend((is_on == Some(true)).then(|| (name.to_owned(), None)));
            }
            None if is_on.is_some() && is_kernel_switch(name) => {
                self.options.retain(|earlier| earlier != name);
                self.options.extend((is_on == Some(true)).then(|| name.to_owned()));
                // The only one whose default can be true.
                self.options.extend((name == "allow_other" && is_on == Some(false)).then(|| OWNER_ONLY.to_owned()));
            }
            None if of_juicefs(option).is_some_and(|row| row.asks_for_nothing(value)) => {}
            Some((_, flag)) if value.is_some() || !flag.get_action().takes_values() => {
                let parts = value.map(|value| value.split(|letter| Some(letter) == flag.get_value_delimiter()));
                self.flags.insert(name.to_owned(), parts.map(|parts| joined(flag, parts.map(OsStr::new))));
            }
            _ if option.is_empty() => {}
            _ => self.options.push(option.to_owned()),
        }
    }
}

/// For a flag that the environment must not give.
pub fn without_variable(flag: clap::Arg) -> clap::Arg {
    flag.env(None)
}

/// Such as `ro` and `allow_other`.
fn is_kernel_switch(name: &str) -> bool {
    !name.starts_with("x-") && MountOptions::parse(&[name.to_owned()]).is_ok()
}

/// JuiceFS takes all flags of its mount as options, too.
fn of_juicefs(option: &str) -> Option<&'static juicefs_table::Row> {
    juicefs_table::find("mount", &format!("--{}", option.split('=').next()?)).map(|(row, _)| row)
}

impl FromArgMatches for Line {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Line, clap::Error> {
        let (command, mut line) = (command(), Line::default());
        for list in matches.get_many::<String>("options").into_iter().flatten() {
            holdfast_fuse::mount::options::split(list)
                .into_iter()
                .for_each(|option| line.add_option(&command, option.trim()));
        }
        // Flags win over options.
        for flag in command.get_arguments() {
            let id = flag.get_id().as_str();
            let is_given = matches.value_source(id) != Some(ValueSource::DefaultValue);
            match (flag.get_long(), matches.get_raw(id).filter(|_| is_given)) {
                (Some("options"), _) | (_, None) => {}
                (None, Some(places)) => line.places = places.map(OsStr::to_owned).collect(),
                (Some(name), Some(values)) => {
                    line.flags.insert(name.to_owned(), flag.get_action().takes_values().then(|| joined(flag, values)));
                }
            }
        }
        Ok(line)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Line::from_arg_matches(matches).map(|line| *self = line)
    }
}

impl clap::Args for Line {
    fn augment_args(command: Command) -> Command {
        Args::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Args::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(words: &str) -> Line {
        Line::from_arg_matches(&command().get_matches_from(words.split(' '))).expect("a line")
    }

    #[test]
    fn flags_win_over_options_and_a_later_option_over_an_earlier_one() {
        let given = "/m --cache-size 7 -o cache-size=1GiB,subdir=/a,ro -o subdir=/b,entry-cache=500ms,writeback";
        let (args, options) = line(given).parse().expect("parses");
        assert_eq!((args.cache.cache_size, args.subdir.as_deref(), args.entry_cache), (Some(7), Some("/b"), Some(0.5)));
        assert!(args.writeback && options.read_only && !args.no_leases);
    }

    #[test]
    fn fstab_gets_all_options_with_absolute_paths_and_means_the_same() {
        let given = line("/m -d --update-fstab --read-only --upload-limit 1M --subdir a -o noexec,cache-dir=/a:b");
        let (options, here) = (given.fstab_options().join(","), std::env::current_dir().expect("a directory"));
        assert_eq!(options, format!("noexec,ro,subdir=a,cache-dir=/a:{}/b,upload-limit=1M", here.display()));
        let (args, _) = line(&format!("/m -o {options}")).parse().expect("parses");
        assert_eq!(args.cache.cache_dir, ["/a".into(), here.join("b")]);
    }

    #[test]
    fn a_wrong_option_is_named() {
        for (option, words) in [
            ("cache-size=much", ["cache-size", "much"]),
            ("free-space-ratio=10", ["free-space-ratio", "0.1"]),
            ("read-from=me", ["read-from", "leader, any"]),
            ("writeback=no", ["writeback", "'no'"]),
            ("subdir", ["subdir", "needs a value"]),
            ("update-fstab", ["unknown", "attr-cache"]),
        ] {
            let error = line(&format!("/m -o {option}")).parse().expect_err(option).to_string();
            assert!(words.iter().all(|word| error.contains(word)), "{error}");
        }
    }
}
