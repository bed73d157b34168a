//! Classifies a request that has got no reply, by the types of its errors.

use super::tls;
use crate::object::{Cause, ObjectError};
use holdfast_common::error::with_causes;
use rustls::CertificateError;
use std::error::Error;
use std::io;

const UNKNOWN_ISSUER: &str = "this machine does not know the authority of the store's certificate (SSL_CERT_FILE)";
const SELF_SIGNED: &str = "the store's certificate is self-signed or marked as an authority, so this machine must \
                           trust that very certificate: name its file in SSL_CERT_FILE";

/// The errors of one type among an error and its sources.
pub fn sources<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a T> {
    // The `source` of an io::Error skips the error that it wraps.
    let chain = std::iter::successors(Some(error), |&error| match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(inner) => Some(inner as &(dyn Error + 'static)),
        None => error.source(),
    });
    chain.filter_map(|error| error.downcast_ref())
}

/// An error that was classified before stays as it is.
pub fn classify(error: &(dyn Error + 'static)) -> ObjectError {
    if let Some(known) = sources::<ObjectError>(error).next() {
        return known.clone();
    }
    let text = with_causes(error);
    let has_wrong_url = sources::<reqwest::Error>(error).any(|error| error.is_builder() || error.is_redirect());
    let is_closed = sources::<io::Error>(error).any(|error| error.kind() == io::ErrorKind::ConnectionRefused);
    match sources::<rustls::Error>(error).next() {
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            ObjectError::new(Cause::Certificate, format!("{text}: {UNKNOWN_ISSUER}"))
        }
        Some(error) if tls::is_marked_as_authority(error) => {
            ObjectError::new(Cause::Certificate, format!("{text}: {SELF_SIGNED}"))
        }
        Some(rustls::Error::InvalidCertificate(_)) => ObjectError::new(Cause::Certificate, text),
        Some(rustls::Error::InvalidMessage(_)) => ObjectError::new(Cause::Misdirected, text),
        _ if has_wrong_url => ObjectError::new(Cause::Misdirected, text),
        _ if is_closed => ObjectError::new(Cause::PortClosed, text),
        _ => ObjectError::new(Cause::Transient, text),
    }
}
