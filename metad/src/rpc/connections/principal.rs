//! Principal: who is at the other end of a connection, as its certificate says.

use super::connection_limit::ConnectionPermit;
use super::revocable::Certified;
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_daemon::credentials::token;
use holdfast_rules::apply::sessions::access;
use holdfast_rules::store::KvRead;
use rustls::pki_types::CertificateDer;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use tonic::{Extensions, Request, Status};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Principal {
    /// No TLS: callers prove nothing, and all are trusted.
    #[default]
    Unproved,
    Known(Arc<Identity>),
    /// The certificate is valid but has no identity that we understand. With the reason.
    Nameless(Arc<str>),
}

impl Principal {
    pub(crate) fn of_certificate(certificate: &CertificateDer<'_>) -> Principal {
        match Identity::of(certificate) {
            Ok(identity) => Principal::Known(identity.into()),
            Err(why) => Principal::Nameless(why.into()),
        }
    }

    /// The principal of a request. Calls in the simulation have no connection.
    pub fn of<T>(request: &Request<T>) -> Principal {
        Principal::among(request.extensions())
    }

    pub(crate) fn among(extensions: &Extensions) -> Principal {
        let certified = extensions.get::<Certified>().map(|certified| &certified.principal);
        certified.or(extensions.get()).cloned().unwrap_or_default()
    }

    /// The principal of a stream that another node relays. Only nodes may name somebody else.
    pub(crate) fn passed_on(self, identity: &str) -> Principal {
        match Identity::parse(identity) {
            Some(client) if self.role() == Some(Role::Node) => Principal::Known(client.into()),
            // The rights of the node itself are far more than those of whom it means.
            None if self.role() == Some(Role::Node) && !identity.is_empty() => {
                Principal::Nameless("has an identity that the leader does not understand".into())
            }
            _ => self,
        }
    }

    /// The identity of the requests on a stream whose hello names `named`. Nodes speak for clients, and proxies for
    /// tokens.
    ///
    /// # Errors
    /// The sender may not speak for that identity.
    pub(crate) fn speaks_for(&self, view: &dyn KvRead, named: &str) -> Result<String, Status> {
        let Some(id) = token::id_in(named) else {
            let principal = self.clone().passed_on(named);
            return principal.check_named().map(|()| principal.identity());
        };
        let refused = || Status::permission_denied(format!("only a proxy of its volume may speak for a live {named}"));
        let Principal::Known(proxy) = self else { return Err(refused()) };
        match access::may_speak_for(view, proxy, id) {
            Ok(true) => Ok(named.to_owned()),
            Ok(false) => Err(refused()),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }

    pub fn role(&self) -> Option<Role> {
        match self {
            Principal::Known(identity) => Some(identity.role),
            Principal::Unproved | Principal::Nameless(_) => None,
        }
    }

    /// The identity as in the state and in logs. Empty without TLS.
    pub fn identity(&self) -> String {
        match self {
            Principal::Known(identity) => identity.to_string(),
            Principal::Unproved | Principal::Nameless(_) => String::new(),
        }
    }

    /// # Errors
    /// The certificate names no identity.
    pub(crate) fn check_named(&self) -> Result<(), Status> {
        match self {
            Principal::Nameless(why) => Err(Status::permission_denied(format!("your certificate {why}"))),
            Principal::Unproved | Principal::Known(_) => Ok(()),
        }
    }

    /// Checks that the caller is a node.
    ///
    /// # Errors
    /// It is not.
    pub(crate) fn check_node(&self) -> Result<(), Status> {
        self.check_named()?;
        match self.role() {
            None | Some(Role::Node) => Ok(()),
            Some(_) => {
                let who = self.identity();
                Err(Status::permission_denied(format!(
                    "only nodes may ask this, and your certificate is that of {who}"
                )))
            }
        }
    }
}

impl Principal {
    /// Checks that the caller is an administrator, and returns its identity.
    ///
    /// # Errors
    /// It is not.
    pub(crate) fn check_admin(&self, view: &dyn KvRead) -> Result<String, Status> {
        self.check_named()?;
        let who = self.identity();
        match access::may_administer(view, &who) {
            Ok(true) => Ok(who),
            Ok(false) => Err(Status::permission_denied(format!(
                "{} is no administrator: use a certificate made by `holdfast cert admin`",
                if who.is_empty() { "a caller without TLS" } else { &who }
            ))),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}

impl Principal {
    /// Checks that the caller is a monitor or an administrator.
    ///
    /// # Errors
    /// It is neither.
    pub(crate) fn check_monitor(&self, view: &dyn KvRead) -> Result<(), Status> {
        self.check_named()?;
        match access::may_monitor(view, &self.identity()) {
            Ok(true) => Ok(()),
            Ok(false) => Err(Status::permission_denied("use a certificate made by `holdfast cert monitor`")),
            Err(error) => Err(Status::internal(error.to_string())),
        }
    }
}

/// A connection and its principal.
pub struct Proved<S> {
    pub stream: S,
    pub principal: Principal,
    /// Held as long as the connection lives.
    #[allow(dead_code)]
    pub permit: ConnectionPermit,
}

impl<S> Connected for Proved<S> {
    type ConnectInfo = Principal;

    fn connect_info(&self) -> Principal {
        self.principal.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Proved<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Proved<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(text: &str) -> Principal {
        Principal::Known(Identity::parse(text).expect("an identity").into())
    }

    #[test]
    fn only_nodes_are_peers_and_speak_for_others() {
        assert!(known("node/1").check_node().is_ok() && Principal::Unproved.check_node().is_ok());
        let nameless = Principal::Nameless("names no role".into());
        for other in [known("client/a"), known("admin/a"), nameless] {
            assert!(other.check_node().is_err(), "{other:?}");
            assert_eq!(other.clone().passed_on("admin/x"), other);
        }
        assert_eq!(known("node/1").passed_on("client/a"), known("client/a"));
        assert_eq!(known("node/1").passed_on(""), known("node/1"));
        for unknown in ["token/0123", "robot/a", "client/a b"] {
            assert!(known("node/1").passed_on(unknown).check_named().is_err(), "{unknown}");
        }
    }
}
