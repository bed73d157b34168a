//! Pure: who may use a gateway. Each account has a secret, and a grant like that of a client: a directory, and whether
//! it may write there.

use crate::keys;
use bytes::Bytes;
use holdfast_blocks::codec::base64;
use holdfast_daemon::files::text_file;
use holdfast_vfs::Caller;
use s3s::auth::SecretKey;
use serde::Deserialize;
use std::collections::BTreeMap;
use subtle::ConstantTimeEq;
use toml::Spanned;

/// The group of a user whose account names none. That of root would open files.
const NO_GROUP: u32 = 65534;

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Account {
    pub secret: SecretKey,
    /// The account sees this directory as the root.
    #[serde(default)]
    pub path: String,
    #[serde(default)]
    pub read_only: bool,
    /// The user whose permissions apply, and who owns new files.
    #[serde(default)]
    pub uid: u32,
    pub gid: Option<u32>,
}

/// By access key, which is the user name of WebDAV.
pub type Accounts = BTreeMap<String, Account>;

impl Account {
    pub(crate) fn unlimited(secret: &str) -> Account {
        Account { secret: secret.into(), path: String::new(), read_only: false, uid: 0, gid: None }
    }

    pub fn dirs(&self) -> Vec<Bytes> {
        keys::names(self.path.as_bytes())
    }

    pub fn user(&self) -> Caller {
        Caller::unchecked(self.uid, self.gid.unwrap_or(if self.uid == 0 { 0 } else { NO_GROUP }), 0)
    }

    /// Takes the same time wherever a wrong secret differs.
    pub fn has_secret(&self, secret: &str) -> bool {
        self.secret.ct_eq(&secret.into()).into()
    }
}

/// Reads a file of accounts.
///
/// # Errors
/// One line, without any secret.
pub fn parse(text: &str) -> Result<Accounts, String> {
    let at = |offset: usize, why: &str| format!("line {} is wrong: {why}", text_file::line_at(text, offset));
    let all: BTreeMap<Spanned<String>, Account> = toml::from_str(text).map_err(|error| {
        let form = "write [NAME] and secret = \"TEXT\"; path, read-only, uid and gid may follow";
        at(error.span().map_or(0, |span| span.start), &format!("{}; {form}", cause(text, &error)))
    })?;
    for (name, account) in &all {
        let (offset, name) = (name.span().start, name.get_ref());
        if name.is_empty() || !name.chars().all(|one| one.is_ascii_alphanumeric() || "-_.@".contains(one)) {
            return Err(at(offset, &format!("the name {name:?} may have only letters, digits and -_.@")));
        }
        for value in [account.secret.expose(), account.path.as_str()] {
            let checked = text_file::check_value(text_file::line_at(text, offset), value);
            checked.map_err(|mistake| at(offset, &format!("in the account {name}, {}", mistake.why)))?;
        }
        if account.secret.expose().is_empty() {
            return Err(at(offset, &format!("the secret of {name} is empty")));
        }
        if !keys::is_served(&account.dirs()) {
            return Err(at(offset, &format!("write the path {:?} of {name} like \"/teams/red\"", account.path)));
        }
    }
    Ok(all.into_iter().map(|(name, account)| (name.into_inner(), account)).collect())
}

/// Why a file is refused. Messages about the syntax quote nothing of it, and those about a value may quote a secret.
fn cause(text: &str, error: &toml::de::Error) -> String {
    let said = error.message();
    match said.rsplit_once(", expected ") {
        _ if said.starts_with("unknown field") => "no setting has this name".to_owned(),
        _ if said.starts_with("missing field") => "the account has no secret".to_owned(),
        _ if toml::de::DeTable::parse(text).is_err() => said.replace('\n', " "),
        Some((_, "struct Account")) => "it stands outside of an account".to_owned(),
        Some((_, "u32")) => "the value must be a number of a user or group".to_owned(),
        Some((_, "a boolean")) => "the value must be true or false".to_owned(),
        _ => "the value must be a text in quotes".to_owned(),
    }
}

/// The name and the secret in an Authorization header (RFC 7617).
pub fn parse_basic(header: &str) -> Option<(String, String)> {
    let (_, encoded) = header.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let both = String::from_utf8(base64::decode(encoded.trim())?).ok()?;
    both.split_once(':').map(|(name, secret)| (name.to_owned(), secret.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_refused_and_shows_no_secret() {
        let mistakes = ["secret = 4711", "secret = '4711'\nreadonly = true", "secret = '4711'\npath = 'a/..'"];
        for mistake in mistakes.into_iter().chain(["secret = ''", "path = '/a'"]) {
            let said = parse(&format!("[red]\n{mistake}")).expect_err(mistake);
            assert!(!said.contains("4711"), "{said}");
        }
    }
}
