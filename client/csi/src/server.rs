//! Sockets on which the driver listens. Only root can connect.

use holdfast_common::error::ClientError;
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
    listener.map(UnixListenerStream::new).map_err(|error| cannot_listen(path, &error))
}

/// As `listen`, for a thread.
pub fn bind(path: &Path) -> Result<UnixListener, ClientError> {
    let failed = |error| cannot_listen(path, &error);
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    super::mounts::remove(path).map_err(failed)?;
    let listener = UnixListener::bind(path).map_err(failed)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).map_err(failed)?;
    Ok(listener)
}

fn cannot_listen(path: &Path, error: &std::io::Error) -> ClientError {
    ClientError::Failed(format!("cannot listen on {}: {error}", path.display()))
}

/// # Errors
/// The server has failed.
pub async fn serve(server: impl Future<Output = Result<(), tonic::transport::Error>>) -> Result<(), ClientError> {
    server.await.map_err(|error| ClientError::Failed(format!("cannot serve: {error}")))
}
