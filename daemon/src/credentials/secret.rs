//! Keeps secrets out of errors. People give a key, a token or an invitation where the name of its file belongs, and an
//! error repeats the value that was wrong.

use std::path::Path;

const MASK: &str = "***";
/// A key has 64, unless it is damaged. Ids have at most 32.
const KEY_DIGITS_MIN: usize = 48;
/// A shorter piece of a secret reveals nothing, and may be a word of the message.
const PIECE_BYTES_MIN: usize = 6;
/// The texts that begin a token, a PEM key or an invitation.
const OPENINGS: [&str; 3] = ["holdfast_token_", "PRIVATE KEY-----", "HOLDFAST INVITATION-----"];
/// Parts of the names of settings whose values are secret, in lower case.
const SECRET_NAMES: [&str; 6] = ["secret", "password", "passphrase", "session_token", "accountkey", "account_key"];

/// Removes from a message the secrets that this process has got in its arguments and its variables.
/// It looks at no file, because an argument may name a mount that hangs.
pub(crate) fn hide_given(message: &str) -> String {
    let text = |value: std::ffi::OsString| value.to_string_lossy().into_owned();
    let variables: Vec<_> = std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    let mut given: Vec<String> = std::env::args_os().skip(1).map(text).collect();
    // Such as `--secret-key-env $SECRET`, for which only the variable tells that it is a secret.
    let is_argument =
        |value: &str| given.iter().any(|arg| arg.rsplit_once("-env=").map_or(&**arg, |pair| pair.1) == value);
    let is_secret = |name: &str, value: &str| is_secret_name(name) && !value.starts_with(['/', '.']);
    let passed = variables.iter().filter(|(name, value)| is_argument(value) && is_secret(name, value));
    let message = without(message, passed.map(|(_, value)| &**value).collect());
    let is_ours = |name: &str| name.starts_with("HOLDFAST_") || name.starts_with("GOOGLE_");
    given.extend(variables.into_iter().filter(|(name, _)| is_ours(name)).map(|(_, value)| value));
    given.iter().fold(message, |message, value| hide(value, &message))
}

/// Removes from a message the secrets that `value` has.
pub fn hide(value: &str, message: &str) -> String {
    without(message, pieces(value))
}

/// Whether a path is a secret, perhaps behind the working directory.
pub fn is_in(path: &Path) -> bool {
    let has_secret = |text: &std::ffi::OsStr| !pieces(&text.to_string_lossy()).is_empty();
    has_secret(path.as_os_str()) || path.file_name().is_some_and(has_secret)
}

/// The name of a key file, for a message.
pub fn shown(path: &Path) -> String {
    if is_in(path) && !path.exists() { MASK.to_owned() } else { path.display().to_string() }
}

fn without(message: &str, mut pieces: Vec<&str>) -> String {
    pieces.retain(|piece| piece.len() >= PIECE_BYTES_MIN);
    // One piece may be a part of another.
    pieces.sort_by_key(|piece| std::cmp::Reverse(piece.len()));
    pieces.iter().fold(message.to_owned(), |message, piece| message.replace(piece, MASK))
}

fn is_secret_name(name: &str) -> bool {
    SECRET_NAMES.iter().any(|part| name.to_ascii_lowercase().contains(part))
}

/// The secret parts of a value. None has a line break, so they are also found in a message that has joined the lines.
fn pieces(value: &str) -> Vec<&str> {
    let mut all = hex_keys(value);
    all.extend(armored(value));
    all.extend(value.split(['\n', ';']).filter_map(assigned));
    all.extend(in_url(value));
    all
}

/// A key may be in groups or in lines. Behind a slash, digits are the name of a file.
fn hex_keys(value: &str) -> Vec<&str> {
    let is_key = |run: &&str| run.bytes().filter(u8::is_ascii_hexdigit).count() >= KEY_DIGITS_MIN;
    let words = value.split(['=', ',']).filter(|word| !word.contains('/'));
    let runs =
        words.flat_map(|word| word.split(|letter: char| !letter.is_ascii_alphanumeric() && !letter.is_whitespace()));
    runs.filter(is_key).flat_map(str::lines).map(str::trim).collect()
}

fn armored(value: &str) -> Vec<&str> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && letter != '+';
    let bodies = OPENINGS.iter().flat_map(|opening| value.split(opening).skip(1));
    let bodies = bodies.filter_map(|rest| rest.split("-----END").next()?.split(['.', ',']).next());
    // A token stays whole, because it has no slashes that a path could lose.
    let whole = bodies.clone().filter(|body| !body.contains(char::is_whitespace));
    whole.chain(bodies.flat_map(|body| body.split(is_separator))).filter(|piece| !piece.is_empty()).collect()
}

/// The value in a line of a file with credentials or accounts.
fn assigned(line: &str) -> Option<&str> {
    let (name, value) = line.split_once('=')?;
    let value = value.trim().trim_matches(['"', '\'']);
    (is_secret_name(name) && !name.contains(['-', '/']) && !value.is_empty()).then_some(value)
}

/// The user and the password of a URL, and the signature in its query.
fn in_url(value: &str) -> Vec<&str> {
    let Some((_, rest)) = value.split_once("://") else { return Vec::new() };
    let login = rest.rsplit_once('@').map(|(login, _)| login);
    let login = login.filter(|login| login.split('/').next().is_some_and(|first| first.contains(':')));
    let pairs = rest.split(['?', '&']).skip(1).filter_map(|pair| pair.split_once('='));
    let signatures = pairs.filter(|(name, _)| *name == "sig" || name.ends_with("Signature")).map(|(_, value)| value);
    login.into_iter().chain(signatures).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_in_each_form_and_other_values_stay() {
        let key = "0123456789abcdef".repeat(4);
        for (value, secret) in [
            (format!("--encrypt-key={key}"), "0123456789"),
            (format!("ro,encrypt-key={}\n{}", &key[..40], &key[40..]), "0123456789"),
            ("holdfast_token_ab-cd_efghij.".to_owned(), "ab-cd"),
            ("-----BEGIN PRIVATE KEY-----\nhunter22//hunter22\n-----END PRIVATE KEY-----".to_owned(), "hunter"),
            ("A=1\nAWS_SECRET_ACCESS_KEY='hunter22'".to_owned(), "hunter"),
            ("redis://:hunter22@host/1".to_owned(), "hunter"),
            ("https://host/c?sv=1&sig=hunter22".to_owned(), "hunter"),
        ] {
            let said = hide(&value, &format!("cannot read {}", value.replace('\n', " ")));
            assert!(said.starts_with("cannot read ") && !said.contains(secret), "{said}");
        }
        for value in [&format!("/mnt/data/{key}"), &key[..32], "--secrets-key=/etc/secrets.key", "holdfast://a:1/v"] {
            assert_eq!(hide(value, value), value);
        }
    }
}
