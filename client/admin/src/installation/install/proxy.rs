//! Runs the proxies of a machine, one for each volume. A proxy keeps its port, because tokens have its address.

use super::files::{free_port, replace, sync_dir};
use super::pairs::Pair;
use super::services::Waiting;
use super::{Layout, Service, Services, refuse};
use crate::Operator;
use crate::installation::setup::{DAYS, read};
use crate::installation::{access, authority};
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_daemon::credentials::token::{self, PORT_DEFAULT, PROXY_PREFIX, proxy_host};
use holdfast_daemon::files::env_file::{self, Setting};
use holdfast_meta::MetaClient;
use holdfast_meta::admin::{Change, change};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use std::path::PathBuf;

const LISTEN: &str = "HOLDFAST_PROXY_LISTEN";
const SUFFIX: &str = "-proxy.env";

impl Layout {
    fn proxy_config(&self, volume: &str) -> PathBuf {
        self.config.join(format!("{volume}{SUFFIX}"))
    }

    /// The variables of a volume's proxy.
    pub fn proxy_settings(&self, volume: &str) -> Result<Vec<Setting>, ClientError> {
        Ok(env_file::parse(&read(&self.proxy_config(volume))?).flatten().collect())
    }

    /// Whether the machine has joined as a proxy. Then it serves volumes, and mounts none.
    pub(super) fn is_proxy(&self) -> Result<bool, ClientError> {
        let owner = Identity::of(&authority::read(&self.certificate_file()?)?);
        Ok(owner.is_ok_and(|owner| proxy_host(&owner).is_some()))
    }

    /// None: the volume has no proxy here.
    fn proxy_port(&self, volume: &str) -> Option<u16> {
        let settings = self.proxy_settings(volume).ok()?;
        env_file::value_of(&settings, LISTEN)?.value.rsplit(':').next()?.parse().ok()
    }

    /// The volumes that have a proxy here, which may be stopped.
    fn proxied_volumes(&self) -> Result<Vec<String>, ClientError> {
        let names = self.config.read_dir().context(self.config.display())?.flatten();
        Ok(names.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned())).collect())
    }

    /// Each such volume, and how its proxy reaches the cluster.
    pub(in crate::installation) fn proxies(&self) -> Result<Vec<(String, MetaConfig)>, ClientError> {
        let with_config = |volume: String| {
            let pair = Pair::in_settings(&self.proxy_settings(&volume)?).map_or_else(|| self.own_pair(), Ok)?;
            Ok((volume, self.cluster_as(&pair)?))
        };
        self.proxied_volumes()?.into_iter().map(with_config).collect()
    }

    /// The port after those of this machine's other proxies.
    fn next_proxy_port(&self) -> Result<u16, ClientError> {
        let ports = self.proxied_volumes()?.into_iter().filter_map(|volume| self.proxy_port(&volume));
        Ok(free_port(ports.max().map_or(PORT_DEFAULT, |port| port.saturating_add(1))))
    }
}

/// Why no proxy can serve a volume.
pub(super) fn obstacle(volume: &pb::VolumeSettings) -> Option<String> {
    let is_encrypted = volume.storage.as_ref().is_some_and(|storage| storage.options.contains_key(DATA_KEY));
    is_encrypted
        .then(|| format!("volume {} gets no proxy, because tokens cannot open an encrypted volume", volume.name))
}

/// Starts the proxy of a volume, and waits until the cluster knows it. `owner`: its identity. `variables`: lines that
/// a new configuration gets.
async fn start_as(
    layout: &Layout,
    volume: &str,
    owner: &Identity,
    variables: &str,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let meta = MetaClient::connect(layout.cluster()?).await?;
    let before = meta.volume(volume).await?;
    if let Some(why) = before.settings.as_ref().and_then(obstacle) {
        return refuse(why);
    }
    let path = layout.proxy_config(volume);
    if !path.exists() {
        let is_local = proxy_host(owner).is_some_and(|host| host == "127.0.0.1" || host == "localhost");
        let host = if is_local { "127.0.0.1" } else { "[::]" };
        replace(&path, &format!("{LISTEN}={host}:{}\n{variables}", layout.next_proxy_port()?), 0o644)?;
        sync_dir(&layout.config)?;
    }
    let service = Service::Proxy(volume.to_owned());
    services.start(&service)?;
    let mut waiting = Waiting::new(service, operator);
    loop {
        let mut status = meta.volume(volume).await?;
        status.sessions.retain(|session| session.identity == owner.to_string());
        // The session of a killed process stays for a minute, so the port must answer too.
        let listens =
            layout.proxy_port(volume).is_none_or(|port| std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        if let Some(address) = token::proxies(&status).first().filter(|_| listens) {
            operator
                .tell(&format!("The proxy of volume {volume} is at {address}. `holdfast token create` makes tokens."));
            return Ok(());
        }
        waiting.pause(services, format!("the proxy of volume {volume} does not serve")).await?;
    }
}

/// For a machine that has joined as a proxy.
pub(super) async fn start(
    layout: &Layout,
    volume: &str,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let owner = Identity::of(&authority::read(&layout.certificate_file()?)?).map_err(ClientError::Failed)?;
    start_as(layout, volume, &owner, "", services, operator).await
}

/// For the machine of `init`. Its authority issues a certificate for the proxy, or renews that.
pub(super) async fn start_with_own_authority(
    layout: &Layout,
    volume: &str,
    services: &mut dyn Services,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let _lock = layout.lock()?;
    let name = format!("{PROXY_PREFIX}{}", layout.nodes()?.0.host);
    let owner = Identity::new(Role::Client, &name).map_err(ClientError::Usage)?;
    let authority = layout.authority();
    if authority.owners()?.contains(&owner) {
        authority.renew(&owner, DAYS)?;
    } else {
        authority.issue(&owner, &[], DAYS)?;
    }
    change(&layout.cluster()?, Change::Grant(access::whole_volume(&name, volume))).await?;
    let [certificate, key] = ["pem", "key"].map(|kind| authority.path(&name, kind));
    let variables =
        format!("HOLDFAST_TLS_CERT=\"{}\"\nHOLDFAST_TLS_KEY=\"{}\"\n", certificate.display(), key.display());
    start_as(layout, volume, &owner, &variables, services, operator).await
}
