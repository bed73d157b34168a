//! The text of a token, and why a proxy refuses one. No error and no `Debug` shows any part of a secret.

use crate::config::{MetaConfig, TlsConfig};
use crate::url::MetaUrl;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_common::crc::crc32c;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::token::{SECRET_BYTES, id_of};
use holdfast_daemon::files::text_file;
use holdfast_proto::limits::group_address_ok;
use holdfast_proto::pb::{self, Admission, TokenEnd};
use prost::Message;
use std::path::Path;

/// Scanners for leaked secrets can search for it.
pub(crate) const PREFIX: &str = "holdfast_token_";
/// Follows the last letter, so that any text may come after a token.
const END: char = '.';
const TEXT_BYTES_MAX: usize = 64 << 10;
const PROXIES_MAX: usize = 64;

/// A token as its holder has it.
#[derive(Clone, Debug, PartialEq)]
pub struct Token {
    file: pb::TokenFile,
    url: MetaUrl,
}

/// What is wrong with the text of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("it has no word that begins with {PREFIX}")]
    Missing,
    #[error("it has several tokens")]
    Several,
    #[error("its end is cut off")]
    CutOff,
    #[error("it is far too long")]
    TooLong,
    #[error("its checksum does not match")]
    Checksum,
    #[error("its volume, its secret, or the address or authority of its proxies is not valid")]
    Contents,
}

/// Why a token is not admitted, and will not be on another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the token has expired: ask for a new one")]
    Expired,
    #[error("the token is revoked, or its directory is removed: ask for a new one")]
    Revoked,
    #[error("the token is revoked, because it has written too much metadata: ask for one with a larger --metadata")]
    Exhausted,
    #[error("the token is unknown at its proxies: it is of another volume, or has ended more than a day ago")]
    Unknown,
    #[error(
        "the token's authority has not signed the certificate at its proxies' address: the token is of another \
         cluster, or a load balancer terminates TLS, which it must pass through"
    )]
    Foreign,
    #[error("the token may write, but the object store of its proxies has no conditional PUT: ask for one that reads")]
    OnlyReaders,
}

impl Refusal {
    /// None: the token is admitted, or may be later.
    pub fn of(admission: Admission) -> Option<Refusal> {
        match admission {
            Admission::Expired => Some(Refusal::Expired),
            Admission::Revoked => Some(Refusal::Revoked),
            Admission::Exhausted => Some(Refusal::Exhausted),
            Admission::Unknown => Some(Refusal::Unknown),
            Admission::OnlyReaders => Some(Refusal::OnlyReaders),
            Admission::Unspecified | Admission::Accepted | Admission::Crowded | Admission::Unavailable => None,
        }
    }

    /// Whether the token has ended. Otherwise another proxy may admit it.
    pub fn is_final(self) -> bool {
        matches!(self, Refusal::Expired | Refusal::Revoked | Refusal::Exhausted)
    }
}

/// What a proxy answers to a token that the cluster knows.
pub fn admission_of(token: &pb::Token) -> Admission {
    match TokenEnd::try_from(token.end) {
        Ok(TokenEnd::None) => Admission::Accepted,
        Ok(TokenEnd::Expired) => Admission::Expired,
        Ok(TokenEnd::Exhausted) => Admission::Exhausted,
        Ok(TokenEnd::Revoked | TokenEnd::Removed) | Err(_) => Admission::Revoked,
    }
}

impl Token {
    /// # Errors
    /// A field is not valid.
    pub fn new(file: pb::TokenFile) -> Result<Token, Damage> {
        let has_proxies = file.proxies.len() <= PROXIES_MAX && file.proxies.iter().all(|one| group_address_ok(one));
        let is_complete = has_proxies && file.secret.len() == SECRET_BYTES && !file.authorities.is_empty();
        let url = format!("holdfast://{}/{}", file.proxies.join(","), file.volume).parse::<MetaUrl>().ok();
        let url = url.filter(|url| is_complete && url.volume().is_ok_and(|volume| volume == file.volume));
        Ok(Token { url: url.ok_or(Damage::Contents)?, file })
    }

    /// Only letters, digits, - and _ count. So a token survives wrapping and quoting, and any text around it.
    ///
    /// # Errors
    /// The text has no whole token.
    pub fn parse(text: &str) -> Result<Token, Damage> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(Damage::TooLong);
        }
        let counts = |letter: &char| letter.is_ascii_alphanumeric() || ['-', '_', END].contains(letter);
        let letters: String = text.chars().filter(counts).collect();
        let mut words = letters.split(PREFIX).skip(1).map(|rest| rest.split_once(END).map(|(word, _)| word));
        let first = words.next().ok_or(Damage::Missing)?;
        if words.any(|other| other != first) {
            return Err(Damage::Several);
        }
        let bytes = URL_SAFE_NO_PAD.decode(first.ok_or(Damage::CutOff)?).unwrap_or_default();
        match bytes.split_last_chunk() {
            Some((contents, sum)) if crc32c(contents) == u32::from_be_bytes(*sum) => {
                Token::new(pb::TokenFile::decode(contents).map_err(|_| Damage::Contents)?)
            }
            _ => Err(Damage::Checksum),
        }
    }

    /// # Errors
    /// Usage: the file cannot be read, or is damaged.
    pub fn read(path: &Path) -> Result<Token, ClientError> {
        // Somebody has given the token in the place of its file.
        if path.to_string_lossy().contains(PREFIX) {
            return Err(ClientError::Usage("write the token into a file, and name that file".to_owned()));
        }
        let name = path.display();
        let text = text_file::read(path);
        let text = text.map_err(|error| ClientError::Usage(format!("cannot read the token in {name}: {error}")))?;
        Token::parse(&text).map_err(|damage| {
            ClientError::Usage(format!(
                "the token in {name} is damaged: {damage}; copy the whole output of `holdfast token create`"
            ))
        })
    }

    pub fn to_text(&self) -> String {
        let mut bytes = self.file.encode_to_vec();
        bytes.extend(crc32c(&bytes).to_be_bytes());
        format!("{PREFIX}{}{END}", URL_SAFE_NO_PAD.encode(bytes))
    }

    pub fn id(&self) -> String {
        id_of(&self.file.secret)
    }

    /// The volume, with its proxies in the place of nodes.
    pub fn url(&self) -> &MetaUrl {
        &self.url
    }

    pub fn file(&self) -> &pb::TokenFile {
        &self.file
    }

    /// `MetaConfig` is released and takes no new field. A token replaces a client's certificate and key there.
    pub fn credentials(&self) -> TlsConfig {
        TlsConfig { ca_pem: Vec::new(), cert_pem: Vec::new(), key_pem: self.to_text().into_bytes() }
    }

    /// The reverse of `credentials`. None: the client has a certificate, or no TLS.
    pub fn in_credentials(tls: &TlsConfig) -> Option<Token> {
        Token::parse(str::from_utf8(&tls.key_pem).ok().filter(|_| tls.cert_pem.is_empty())?).ok()
    }

    pub fn in_config(config: &MetaConfig) -> Option<Token> {
        Token::in_credentials(config.tls.as_ref()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(secret: u8) -> Token {
        let file = pb::TokenFile {
            secret: vec![secret; SECRET_BYTES].into(),
            volume: "data".into(),
            proxies: vec!["edge.example.net:9490".into(), "[::1]:1".into()],
            authorities: vec![vec![0xfb; 300].into()],
            uid: 5,
            gid: 6,
        };
        Token::new(file).expect("valid")
    }

    #[test]
    fn a_token_survives_mail_chat_and_editors() {
        let text = token(1).to_text();
        let lines: Vec<_> = text.as_bytes().chunks(10).map(String::from_utf8_lossy).collect();
        let forms = [
            format!("\u{feff}{text}\r\n"),
            format!("TOKEN=\"{text}\""),
            format!("Here it is.\n> {}\nRegards. Al", lines.join("\n> ")),
            format!("{text}\n{text}"),
        ];
        for form in forms {
            assert_eq!(Token::parse(&form), Ok(token(1)), "{form}");
        }
        assert!(!format!("{:?}", token(1)).contains("secret"));
    }

    #[test]
    fn a_damaged_token_says_how() {
        let text = token(1).to_text();
        assert_eq!(Token::parse("hello"), Err(Damage::Missing));
        assert_eq!(Token::parse(&text[..100]), Err(Damage::CutOff));
        assert_eq!(Token::parse(&format!("{text} {}", token(2).to_text())), Err(Damage::Several));
        for at in PREFIX.len()..text.len() - 1 {
            let mut shorter = text.clone();
            shorter.remove(at);
            assert_eq!(Token::parse(&shorter), Err(Damage::Checksum), "{at}");
        }
        let error = Token::read(text.as_ref()).expect_err("no file").to_string();
        assert!(!error.contains(PREFIX), "{error}");
    }
}
