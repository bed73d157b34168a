//! Pure: the names of scheduled snapshots, and which of them are kept. A schedule owns exactly the names that it could
//! have given: its label, a hyphen, and a time in UTC.

use holdfast_proto::date::rfc3339;
use holdfast_proto::schedules::{LABEL_BYTES_MAX, label_ok};

/// The directory that has the snapshots, in the directory that they show.
pub const DIRECTORY: &str = ".snapshots";
/// That directory is left out of listings if it has this extended attribute.
pub const HIDDEN: &str = "user.holdfast.hidden";
/// Everybody may enter it. The modes in each snapshot decide who reads what.
pub const MODE: u32 = 0o755;
/// The label of the package's timer and of the Helm chart.
pub const AUTOMATIC: &str = "auto";

/// A name has no colons, because Windows, scp and rsync cannot take them as they are.
const TIME: &[u8] = b"0000-00-00T000000Z";

/// The name of a schedule. A directory may have several, such as "hourly" and "weekly".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label(String);

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl Label {
    /// # Errors
    /// What is wrong with the text.
    pub fn parse(text: &str) -> Result<Label, String> {
        if label_ok(text) {
            return Ok(Label(text.to_owned()));
        }
        Err(format!("a label has 1 to {LABEL_BYTES_MAX} letters, digits, - and _, and begins with a letter or digit"))
    }

    /// The schedule that has given this name.
    pub fn of(name: &str) -> Option<Label> {
        let label = Label::parse(name.get(..name.len().checked_sub(TIME.len() + 1)?)?).ok()?;
        label.own(name.as_bytes()).is_some().then_some(label)
    }

    /// The name of the snapshot of this second since 1970.
    pub fn name_at(&self, seconds: i64) -> String {
        format!("{}-{}", self.0, rfc3339(seconds).replace(':', ""))
    }

    /// The name as text, if it is one of this schedule.
    pub fn own<'a>(&self, name: &'a [u8]) -> Option<&'a str> {
        let time = name.strip_prefix(self.0.as_bytes())?.strip_prefix(b"-")?;
        let fits = |(byte, form): (&u8, &u8)| if *form == b'0' { byte.is_ascii_digit() } else { byte == form };
        let is_time = time.len() == TIME.len() && time.iter().zip(TIME).all(fits);
        std::str::from_utf8(name).ok().filter(|_| is_time)
    }
}

/// A name that nobody can foresee, for what a user has put in the place of `DIRECTORY`.
pub fn aside_name(random: u64) -> String {
    format!("{DIRECTORY}.moved-{random:016x}")
}

/// The snapshots to remove after a new one, oldest first. `keep` counts the new one.
///
/// `earlier` must be listed before the new one begins. Then neither a clock that was set back nor a second run at the
/// same time can remove the newest snapshot.
pub fn expired(mut earlier: Vec<String>, keep: u32) -> Vec<String> {
    earlier.sort();
    earlier.truncate(earlier.len().saturating_sub(keep.saturating_sub(1) as usize));
    earlier
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_owns_only_the_names_that_it_gives() {
        let [daily, longer] = ["daily", "daily-2"].map(|label| Label::parse(label).expect("a label"));
        let name = daily.name_at(951_827_696);
        assert_eq!(daily.own(name.as_bytes()), Some("daily-2000-02-29T123456Z"));
        for other in [&longer.name_at(0), &format!("{name}.keep"), &format!("x{name}"), "daily-", "daily-monday"] {
            assert_eq!(daily.own(other.as_bytes()), None, "{other}");
        }
        assert!(["", "a/b", "..", "-a", "a b", &"a".repeat(65)].iter().all(|label| Label::parse(label).is_err()));
    }

    #[test]
    fn the_oldest_go_and_the_new_one_counts() {
        let expired = |keep| expired(["b", "c", "a"].map(str::to_owned).into(), keep).concat();
        assert_eq!([1, 2, 3, 4, 5].map(expired), ["abc", "ab", "a", "", ""]);
    }
}
