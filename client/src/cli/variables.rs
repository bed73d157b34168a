//! Refuses to store data in plain text if a variable for its key is misspelt. Other unknown variables are left alone:
//! scripts, units and the service links of Kubernetes have many that begin with HOLDFAST_.

use holdfast_blocks::codec::key::KEY_VARIABLE;
use holdfast_common::error::ClientError;
use holdfast_daemon::files::{env_file, text_file};
use holdfast_daemon::process::machine::{self, KEY_FILE_PREFIX};
use holdfast_daemon::text::printable::AsPrintable;

const BACKUP_VARIABLE: &str = "HOLDFAST_BACKUP_KEY";
/// Names that differ from a right one by at most so many letters are misspelt.
const SLIPS_MAX: usize = 2;
/// Words of the names of other keys, and of service links.
const OTHER_WORDS: [&str; 8] = ["ACCESS", "SECRET", "SECRETS", "TLS", "GATEWAY", "METAD", "SERVICE", "PORT"];

/// What a command is about to store.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Stores {
    Volume,
    Backups,
}

/// # Errors
/// Usage: a variable or a line of client.env seems to name a key, but would be ignored.
pub fn refuse_misspelt_keys(stores: Stores) -> Result<(), ClientError> {
    let refuse = |what: String| Err(ClientError::Usage(format!("nothing was changed: {what}")));
    let matters = |meant: &&str| stores == Stores::Volume || *meant == BACKUP_VARIABLE;
    let path = machine::path();
    let text = text_file::read(&path).unwrap_or_default();
    let mut names = Vec::new();
    for line in env_file::parse(&text) {
        match line {
            Ok(setting) if setting.value.is_empty() => {}
            Ok(setting) => names.push((setting.name, path.printable().to_string())),
            Err(mistake) => {
                let line = text.lines().nth(mistake.line - 1).unwrap_or_default().to_ascii_uppercase();
                let mut words = line.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
                if words.any(|word| meant_by(word).filter(matters).is_some()) {
                    return refuse(format!("a key would be ignored in {}, {mistake}", path.printable()));
                }
            }
        }
    }
    let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    names.extend(variables.map(|(name, _)| (name.to_string_lossy().into_owned(), "the environment".to_owned())));
    // As in `--secret-key-env NAME`.
    let is_named = |name: &str| std::env::args_os().any(|arg| arg.to_string_lossy().rsplit('=').next() == Some(name));
    for (name, place) in names.iter().filter(|(name, _)| !is_named(name)) {
        if let Some(meant) = meant_by(name).filter(matters).filter(|meant| meant != name) {
            return refuse(format!(
                "{place} has the unknown variable {name}, whose key would be ignored: call it {meant}, or remove it"
            ));
        }
    }
    Ok(())
}

/// The variable of a key that a name resembles.
fn meant_by(name: &str) -> Option<&'static str> {
    let name = name.to_ascii_uppercase();
    let is_near = |word: &str, right: &str| strsim::damerau_levenshtein(word, right) <= SLIPS_MAX;
    if let Some(right) = [KEY_VARIABLE, BACKUP_VARIABLE].into_iter().find(|right| is_near(&name, right)) {
        return Some(right);
    }
    let words: Vec<&str> = name.split(['_', '-', '.']).collect();
    let is_other = name.starts_with(KEY_FILE_PREFIX) || words.iter().any(|word| OTHER_WORDS.contains(word));
    let is_about_key = words.iter().any(|word| word.contains("CRYPT") || word.contains("KEY"));
    if !is_near(words[0], "HOLDFAST") || is_other || !is_about_key {
        return None;
    }
    Some(if words.iter().any(|word| is_near(word, "BACKUP")) { BACKUP_VARIABLE } else { KEY_VARIABLE })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_resemble_those_of_keys_count() {
        for name in ["HOLDFAST_ENCRYPTION_KEY", "HOLDFST_ENCRYPT_KEY", "holdfast-encrypt-key", "HOLDFAST_KEY_FILE"] {
            assert_eq!(meant_by(name), Some(KEY_VARIABLE), "{name}");
        }
        assert_eq!(meant_by("HOLDFAST_BACKUPS_KEY_FILE"), Some(BACKUP_VARIABLE));
        for name in [
            "HOLDFAST_KEY_FILE_1",
            "HOLDFAST_SECRET_KEY",
            "HOLDFAST_GATEWAY_KEY_FILE",
            "HOLDFAST_METAD_SECRETS_KEY",
            "HOLDFAST_KEYS_SERVICE_HOST",
            "HOLDFAST_CRYPT_PORT_443_TCP",
            "HOLDFAST_SNAPSHOT_KEEP",
            "RESTIC_ENCRYPTION_KEY",
            "",
        ] {
            assert_eq!(meant_by(name), None, "{name}");
        }
    }
}
