//! Sockets on which the driver listens. Only root can connect.

use holdfast_common::error::{ClientError, Context};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use tokio_stream::wrappers::UnixListenerStream;

/// Listens on a socket, in place of one that an earlier process has left.
///
/// # Errors
/// The socket cannot be made.
pub fn listen(path: &Path) -> Result<UnixListenerStream, ClientError> {
    let listener = bind(path)?;
    let listener = listener.set_nonblocking(true).and_then(|()| tokio::net::UnixListener::from_std(listener));
    Ok(UnixListenerStream::new(listener.context(cannot_listen(path))?))
}

/// As `listen`, for a thread.
pub fn bind(path: &Path) -> Result<UnixListener, ClientError> {
    let doing = cannot_listen(path);
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).context(&doing)?;
    }
    super::mounts::remove(path).context(&doing)?;
    let listener = UnixListener::bind(path).context(&doing)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).context(&doing)?;
    Ok(listener)
}

fn cannot_listen(path: &Path) -> String {
    format!("cannot listen on {}", path.display())
}

/// # Errors
/// The server has failed.
pub async fn serve(server: impl Future<Output = Result<(), tonic::transport::Error>>) -> Result<(), ClientError> {
    Ok(server.await.context("cannot serve")?)
}
