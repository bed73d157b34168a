//! Asks one node about itself, through its gRPC port or its admin port.

use crate::tls;
use holdfast_meta::transport::channel::endpoint;
use holdfast_proto::pb;
use holdfast_proto::pb::admin_client::AdminClient;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::runtime::Runtime;
use tonic::transport::Channel;

/// The harness's runtime, for tests that are not async themselves.
pub fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().expect("tokio runtime")
    })
}

async fn connect(addr: &str) -> Result<AdminClient<Channel>, String> {
    let Some(tls) = tls::config() else {
        return AdminClient::connect(format!("http://{addr}")).await.map_err(|error| error.to_string());
    };
    let endpoint = endpoint(addr, Some(&tls)).map_err(|error| error.to_string())?;
    Ok(AdminClient::new(endpoint.connect().await.map_err(|error| error.to_string())?))
}

/// Status of the node at `addr` (host:port).
///
/// # Errors
/// The node does not answer within two seconds.
pub fn status(addr: &str) -> Result<pb::NodeStatus, String> {
    runtime().block_on(async move {
        let ask = async {
            let mut admin = connect(addr).await?;
            let reply = admin.status(pb::NodeStatusQuery {}).await.map_err(|status| status.to_string())?;
            Ok(reply.into_inner())
        };
        tokio::time::timeout(Duration::from_secs(2), ask).await.unwrap_or_else(|_| Err("no answer".to_string()))
    })
}

/// Tells the node at `addr` to make a checkpoint. Returns its reply, and how long the checkpoint took.
pub fn checkpoint(addr: &str) -> (pb::CheckpointReply, Duration) {
    runtime().block_on(async move {
        let mut admin = connect(addr).await.expect("connects");
        let made = admin.checkpoint(pb::CheckpointRequest {}).await.expect("makes one").into_inner();
        let took = Duration::from_millis(made.took_ms.into());
        (made, took)
    })
}

/// Asks the leader at `addr` to hand leadership to node `to`. 0: to any node. Returns the new leader.
///
/// # Errors
/// The node refuses, or does not answer within five seconds.
pub fn transfer_leader(addr: &str, to: u64) -> Result<u64, String> {
    runtime().block_on(async move {
        let ask = async {
            let mut admin = connect(addr).await?;
            let request = pb::TransferLeaderRequest { to };
            let reply = admin.transfer_leader(request).await.map_err(|status| status.to_string())?;
            Ok(reply.into_inner().leader)
        };
        tokio::time::timeout(Duration::from_secs(5), ask).await.unwrap_or_else(|_| Err("no answer".to_string()))
    })
}

/// Has the node at `addr` verify its whole state: at log index `at` if the node reaches it soon, else where it stands.
///
/// # Errors
/// The node is busy with another verification, or does not answer within half a minute.
pub async fn verify(addr: &str, at: u64) -> Result<pb::VerifyReply, String> {
    let ask = async {
        let mut admin = connect(addr).await?;
        let reply = admin.verify(pb::VerifyRequest { at }).await.map_err(|status| status.to_string())?;
        Ok(reply.into_inner())
    };
    tokio::time::timeout(Duration::from_secs(30), ask).await.unwrap_or_else(|_| Err("no answer".to_string()))
}

/// GETs `path` from the admin port. Returns the head and the body of the answer.
pub fn http_get(port: u16, path: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("admin port");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("timeout");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: metad\r\nConnection: close\r\n\r\n").expect("request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("answer");
    answer
}
