//! The HTTP port where Prometheus reads a mount's metrics. It has no authentication, so it is on loopback only.

use holdfast_common::error::{ClientError, Context};
use holdfast_common::metrics;
use holdfast_fuse::keeper::held::{self, Held};
use tokio::net::TcpListener;

/// # Errors
/// Usage, if other machines can reach the address; Failed, if it is taken.
pub async fn listen(addr: &str) -> Result<TcpListener, ClientError> {
    let wrong = |why: String| ClientError::Usage(format!("--metrics {addr}: {why}"));
    let found = tokio::net::lookup_host(addr).await.map_err(|error| wrong(error.to_string()))?;
    let found: Vec<_> = found.collect();
    if !found.iter().all(|addr| addr.ip().is_loopback()) {
        return Err(wrong(
            "everybody could read the metrics there; use a loopback address, e.g. 127.0.0.1:9567".into(),
        ));
    }
    Ok(TcpListener::bind(&found[..]).await.context(format_args!("--metrics {addr}"))?)
}

/// The port of a mount: that of its last process, or a new one. It is added to `held`.
///
/// # Errors
/// As `listen`.
pub(crate) async fn of_mount(
    addr: Option<&str>,
    inherited: &mut Held,
    held: &mut Held,
) -> Result<Option<TcpListener>, ClientError> {
    let Some(addr) = addr else { return Ok(None) };
    let doing = format!("--metrics {addr}");
    let name = format!("{}metrics {addr}", held::SOCKET);
    let port = match inherited.take(&name) {
        Some(port) => TcpListener::from_std(port.into()).context(&doing)?,
        None => listen(addr).await?,
    };
    held.add(name, &port).context(&doing)?;
    Ok(Some(port))
}

/// Serves until the process ends.
pub async fn serve(listener: TcpListener) {
    holdfast_daemon::process::metrics::serve(listener, || async { metrics::text() }).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_this_machine_may_read() {
        assert!(listen("127.0.0.1:0").await.is_ok());
        for (addr, why) in [("0.0.0.0:0", "everybody"), ("127.0.0.1", "invalid")] {
            let error = listen(addr).await.expect_err(addr);
            assert!(error.exit_code() == 2 && error.to_string().contains(why), "{error}");
        }
    }
}
