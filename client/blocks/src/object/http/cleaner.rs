//! Cleaner: turns the errors of crate object_store into ours, and keeps credentials out of their messages.

use super::transport;
use crate::object::{Cause, ObjectError};
use holdfast_common::error::with_causes;

/// Elements in which an error of S3 repeats the credentials of the request, also those that only the machine has.
const ECHOES: [&str; 7] = [
    "AWSAccessKeyId",
    "Token-0",
    "SignatureProvided",
    "StringToSign",
    "StringToSignBytes",
    "CanonicalRequest",
    "CanonicalRequestBytes",
];

/// Removes secrets from messages, and the query part of URLs, which may have signatures and shared access keys.
#[derive(Clone, Default)]
pub struct Cleaner {
    secrets: Vec<String>,
}

impl Cleaner {
    pub fn new(secrets: impl Iterator<Item = String>) -> Self {
        Cleaner { secrets: secrets.filter(|secret| secret.len() >= 4).collect() }
    }

    pub fn clean(&self, message: &str) -> String {
        let mut hidden = self.secrets.iter().fold(message.to_string(), |text, secret| text.replace(secret, "***"));
        for element in ECHOES {
            let (open, close) = (format!("<{element}>"), format!("</{element}>"));
            while let Some(start) = hidden.find(&open) {
                let end = hidden[start..].find(&close).map_or(hidden.len(), |len| start + len + close.len());
                hidden.replace_range(start..end, "");
            }
        }
        let mut clean = String::with_capacity(hidden.len());
        for word in hidden.split_inclusive(char::is_whitespace) {
            match word.find("://").and_then(|_| word.find('?')) {
                Some(at) => {
                    clean.push_str(&word[..at]);
                    clean.push_str("?... ");
                }
                None => clean.push_str(word),
            }
        }
        clean.trim_end().to_string()
    }

    /// An error of the crate as one of ours. `wire` has classified it, unless the crate had to see the reply.
    pub fn error(&self, key: &str, error: &object_store::Error) -> ObjectError {
        use object_store::Error;
        let classified = match error {
            Error::Generic { .. } | Error::JoinError { .. } => transport::classify(error),
            Error::NotFound { .. } => ObjectError::new(Cause::Missing, key),
            Error::AlreadyExists { .. } => ObjectError::new(Cause::Unexplained, with_causes(error)),
            Error::Precondition { .. } => ObjectError::new(Cause::Refused, with_causes(error)),
            _ => ObjectError::refused(with_causes(error)),
        };
        if classified.is(Cause::Missing) {
            return ObjectError::new(Cause::Missing, key);
        }
        classified.map_detail(|detail| self.clean(detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_carry_neither_secrets_nor_query_strings() {
        let cleaner = Cleaner::new(["hunter22".to_string()].into_iter());
        let clean = cleaner.clean("put with hunter22 at https://h/c/b?sig=abc%2F failed");
        assert_eq!(clean, "put with *** at https://h/c/b?... failed");
    }

    #[test]
    fn causes_are_told_once_and_on_one_line() {
        let error = object_store::Error::Generic { store: "S3", source: "disk\n on fire".into() };
        assert_eq!(with_causes(&error), "Generic S3 error: disk on fire");
    }
}
