//! Mutual TLS between readers and members, with the certificate that the client shows to the cluster. A member is known
//! by its identity, not by a host name: its certificate has none, so it cannot pass for a node.

use holdfast_daemon::credentials::certificate::{Identity, key_id};
use holdfast_meta::config::TlsConfig;
use holdfast_meta::transport::any_name::AnyName;
use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}
pub type Stream = Box<dyn Duplex>;

type Sides = (TlsConnector, TlsAcceptor);

/// Who has connected to a member. Both are empty without TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    pub identity: String,
    pub key_id: String,
}

pub struct Tls {
    /// The files that count now. None: the cluster has no TLS.
    files: Box<dyn Fn() -> Option<TlsConfig> + Send + Sync>,
    made: Mutex<Option<(TlsConfig, Sides)>>,
}

impl Tls {
    pub fn new(files: impl Fn() -> Option<TlsConfig> + Send + Sync + 'static) -> Tls {
        Tls { files: Box::new(files), made: Mutex::default() }
    }

    fn sides(&self) -> io::Result<Option<Sides>> {
        let Some(files) = (self.files)() else { return Ok(None) };
        let mut made = self.made.lock();
        if made.as_ref().is_none_or(|(old, _)| (&old.ca_pem, &old.cert_pem) != (&files.ca_pem, &files.cert_pem)) {
            *made = Some((files.clone(), sides_of(&files).map_err(io::Error::other)?));
        }
        Ok(made.as_ref().map(|(_, sides)| sides.clone()))
    }

    /// `identity`: as the cluster has listed the member.
    pub async fn connect(&self, address: &str, identity: &str) -> io::Result<Stream> {
        let socket = holdfast_daemon::net::dial::connect(address).await?;
        let Some((connector, _)) = self.sides()? else { return Ok(Box::new(socket)) };
        let stream = connector.connect(ServerName::from(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED)), socket).await?;
        match identity_of(stream.get_ref().1)? {
            found if found.serves_cache() && found.to_string() == identity => Ok(Box::new(stream)),
            found => Err(io::Error::other(format!("its certificate is that of {found}, not of {identity}"))),
        }
    }

    pub async fn accept(&self, socket: TcpStream) -> io::Result<(Stream, Caller)> {
        socket.set_nodelay(true)?;
        let Some((_, acceptor)) = self.sides()? else { return Ok((Box::new(socket), Caller::default())) };
        let stream = acceptor.accept(socket).await?;
        let identity = identity_of(stream.get_ref().1)?.to_string();
        let key_id = stream.get_ref().1.peer_certificates().and_then(|shown| key_id(shown.first()?));
        Ok((Box::new(stream), Caller { identity, key_id: key_id.ok_or(io::ErrorKind::PermissionDenied)? }))
    }
}

fn identity_of(other: &CommonState) -> io::Result<Identity> {
    let shown = other.peer_certificates().and_then(<[_]>::first).ok_or(io::ErrorKind::PermissionDenied)?;
    Identity::of(shown).map_err(|why| io::Error::other(format!("its certificate {why}")))
}

fn sides_of(files: &TlsConfig) -> Result<Sides, Box<dyn std::error::Error + Send + Sync>> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_slice_iter(&files.ca_pem) {
        roots.add(authority?)?;
    }
    let (roots, provider) = (Arc::new(roots), Arc::new(aws_lc_rs::default_provider()));
    let chain = CertificateDer::pem_slice_iter(&files.cert_pem).collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(&files.key_pem)?;
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyName { roots: roots.clone(), provider: provider.clone() }))
        .with_client_auth_cert(chain.clone(), key.clone_key())?;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(WebPkiClientVerifier::builder_with_provider(roots, provider).build()?)
        .with_single_cert(chain, key)?;
    // Each connection shows its certificates anew, so they expire.
    (client.resumption, server.send_tls13_tickets) = (Resumption::disabled(), 0);
    Ok((Arc::new(client).into(), Arc::new(server).into()))
}
