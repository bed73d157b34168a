//! Explains TLS errors: which side refused the other, why, and what to do.

use holdfast_proto::date;
use rustls::{AlertDescription, CertificateError, Error};
use std::io;

/// Warnings begin this long before a certificate expires.
pub const ENDS_SOON_S: u64 = 30 * 86_400;

/// Alerts about certificates. HTTP/2 keeps only the text of the error that an alert causes.
const ALERTS: [AlertDescription; 9] = [
    AlertDescription::UnknownCA,
    AlertDescription::DecryptError,
    AlertDescription::CertificateExpired,
    AlertDescription::CertificateRequired,
    AlertDescription::BadCertificate,
    AlertDescription::UnsupportedCertificate,
    AlertDescription::CertificateRevoked,
    AlertDescription::CertificateUnknown,
    AlertDescription::AccessDenied,
];

/// Finds the TLS error among the causes of an error.
pub fn find(error: &(dyn std::error::Error + 'static)) -> Option<Error> {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(found) = error.downcast_ref::<Error>() {
            return Some(found.clone());
        }
        let text = error.to_string();
        let alerts = ALERTS.map(Error::AlertReceived);
        if let Some(found) = alerts.into_iter().find(|alert| text.contains(&alert.to_string())) {
            return Some(found);
        }
        // An io::Error skips the error that it wraps, and names that one's source as its own.
        cause = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            Some(wrapped) => Some(wrapped),
            None => error.source(),
        };
    }
    None
}

/// Says what the other side did. The text continues a sentence that begins with its name. `us`: this side, such as
/// "this client".
pub fn explain(error: &Error, us: &str) -> String {
    match error {
        Error::InvalidCertificate(why) => format!("shows a certificate that {us} refuses: {}", of_certificate(why)),
        Error::NoCertificatesPresented => format!("shows no certificate, so {us} refuses it"),
        Error::AlertReceived(alert) => match of_alert(*alert) {
            Some(why) => format!("refuses the certificate of {us}: {why}"),
            None => format!("breaks TLS with {us} off: {alert:?}"),
        },
        Error::InvalidMessage(_) => format!("does not speak TLS, which {us} demands"),
        other => format!("cannot agree on TLS with {us}: {other}"),
    }
}

/// Says why a certificate and a key cannot be used together. None: the error has another cause.
pub fn mismatch(error: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    matches!(find(error), Some(Error::InconsistentKeys(_)))
        .then_some("the certificate and the key do not belong together: use the key that the certificate was made for")
}

const REVOKED: &str = "it is revoked; its owner needs a new key";
const OTHER_AUTHORITY: &str = "another authority signed it; both sides need certificates of the same CA";

fn of_certificate(why: &CertificateError) -> String {
    match why {
        CertificateError::ExpiredContext { time, not_after } => {
            format!("it expired on {}, and now is {}; renew it", day(not_after.as_secs()), day(time.as_secs()))
        }
        CertificateError::NotValidYetContext { time, not_before } => format!(
            "it is valid from {}, and the clock here shows {}; correct the clock of this machine, or of the one that signed it",
            day(not_before.as_secs()),
            day(time.as_secs())
        ),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => OTHER_AUTHORITY.to_owned(),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = if presented.is_empty() { "no name at all".to_owned() } else { presented.join(", ") };
            let wanted = expected.to_str();
            format!(
                "it is for {names}, not for {wanted}; call the node by that name, or make a certificate with {wanted}"
            )
        }
        CertificateError::Revoked => REVOKED.to_owned(),
        other => other.to_string(),
    }
}

/// Explains the alert that the peer sent about our certificate. The peer's log says more.
fn of_alert(alert: AlertDescription) -> Option<&'static str> {
    match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => Some(OTHER_AUTHORITY),
        AlertDescription::CertificateExpired => {
            Some("it has expired, or is not valid yet by the clock there; renew it, or correct that clock")
        }
        AlertDescription::CertificateRevoked => Some(REVOKED),
        AlertDescription::CertificateRequired => Some("it has seen none"),
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::AccessDenied => Some("see the log there for the reason"),
        _ => None,
    }
}

/// Says when a certificate ends, if that is soon, or past. The text continues a sentence that begins with "the
/// certificate". Both times in seconds since 1970; `ends` is 0 if there is no certificate.
pub fn ending(ends: u64, now: u64) -> Option<String> {
    match ends {
        0 => None,
        _ if ends <= now => Some(format!("expired on {}, and is refused", day(ends))),
        _ if ends < now + ENDS_SOON_S => Some(format!("ends on {}", day(ends))),
        _ => None,
    }
}

/// 2026-11-22 02:05 UTC
pub fn day(seconds: u64) -> String {
    let (year, month, day) = date::civil((seconds / 86_400) as i64);
    let minutes = seconds / 60;
    format!("{year:04}-{month:02}-{day:02} {:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::{ServerName, UnixTime};
    use std::time::Duration;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    fn refused(why: CertificateError) -> String {
        explain(&why.into(), "this client")
    }

    #[test]
    fn who_refuses_whom_and_why_is_said() {
        let expired = refused(CertificateError::ExpiredContext { time: at(86_400 * 2), not_after: at(3_660) });
        assert!(expired.starts_with("shows a certificate that this client refuses: it expired on 1970-01-01 01:01"));
        let early = refused(CertificateError::NotValidYetContext { time: at(0), not_before: at(86_400) });
        assert!(early.contains("valid from 1970-01-02") && early.contains("correct the clock"), "{early}");
        let expected = ServerName::try_from("n1").expect("a name");
        let name = refused(CertificateError::NotValidForNameContext { expected, presented: vec!["m1".into()] });
        assert!(name.contains("it is for m1, not for n1"), "{name}");
        assert!(refused(CertificateError::UnknownIssuer).contains("another authority"));
        let there = explain(&Error::AlertReceived(AlertDescription::UnknownCA), "this client");
        assert!(there.starts_with("refuses the certificate of this client: another authority"), "{there}");
    }

    #[test]
    fn a_certificate_that_has_expired_does_not_end_soon() {
        let said = |ends| ending(ends, 100 * 86_400);
        assert_eq!([said(0), said(130 * 86_400)], [None, None]);
        assert_eq!(said(130 * 86_400 - 1).as_deref(), Some("ends on 1970-05-10 23:59 UTC"));
        assert_eq!(said(99 * 86_400).as_deref(), Some("expired on 1970-04-10 00:00 UTC, and is refused"));
    }

    #[test]
    fn a_tls_error_is_found_below_what_wraps_it() {
        let wrapped = io::Error::other(io::Error::other(Error::from(CertificateError::UnknownIssuer)));
        assert_eq!(find(&wrapped), Some(CertificateError::UnknownIssuer.into()));
        let alert = Error::AlertReceived(AlertDescription::CertificateExpired);
        assert_eq!(find(&io::Error::other(format!("connection error: {alert}"))), Some(alert));
        assert_eq!(find(&io::Error::other("something else")), None);
    }
}
