//! Plain gRPC calls to the leader, of any service. They are repeated while the leader changes or is busy, so each must
//! be harmless to repeat.

use super::nodes::{NodeView, cluster_status, fails_tls_everywhere, leading_view, time_for_slow_disks};
use crate::config::MetaConfig;
use crate::renewal;
use crate::transport::channel::{describe, patience_with_tls};
use holdfast_common::error::ClientError;
use std::error::Error;
use std::time::Duration;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

/// How long the leader may take for a call that reads or changes a few records.
const SHORT_CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The way to whichever node leads.
#[derive(Debug)]
pub(crate) struct Leader<'a> {
    config: &'a MetaConfig,
    /// How long a call is repeated.
    patience: Duration,
    /// The limit of one attempt. None: it takes as long as the leader works.
    attempt_timeout: Option<Duration>,
    /// The connection that has brought the last answer.
    connection: Option<Connection>,
    /// What a call may take longer, because the nodes report slow disks.
    disk_allowance: Duration,
    /// No election ends that, so a call gives up early.
    fails_tls: bool,
}

#[derive(Debug)]
struct Connection {
    addr: String,
    channel: Channel,
}

/// Makes one short call.
///
/// # Errors
/// Failed, if the leader refuses; Unavailable, if no leader answers.
pub async fn call_leader<T>(
    config: &MetaConfig,
    ask: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
) -> Result<T, ClientError> {
    let mut leader = Leader::for_long_calls(config, config.call_deadline);
    leader.attempt_timeout = Some(SHORT_CALL_TIMEOUT);
    leader.call(ask).await
}

impl<'a> Leader<'a> {
    /// For calls whose duration depends on the size of a volume.
    pub(crate) fn for_long_calls(config: &'a MetaConfig, patience: Duration) -> Leader<'a> {
        Leader {
            config,
            patience,
            attempt_timeout: None,
            connection: None,
            disk_allowance: Duration::ZERO,
            fails_tls: false,
        }
    }

    /// None: the last call has not succeeded.
    pub(crate) fn channel(&self) -> Option<Channel> {
        self.connection.as_ref().map(|connection| connection.channel.clone())
    }

    /// # Errors
    /// Failed, if the leader refuses; Unavailable, if no leader answers.
    pub(crate) async fn call<T>(
        &mut self,
        ask: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, ClientError> {
        let started = Instant::now();
        loop {
            match self.attempt(&ask).await {
                Err(ClientError::Unavailable(_)) if started.elapsed() < self.deadline() => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                end => return end,
            }
        }
    }

    fn deadline(&self) -> Duration {
        match self.fails_tls {
            true => patience_with_tls(self.patience),
            false => self.patience.saturating_add(self.disk_allowance),
        }
    }

    /// A connection is kept only after an answer, so each retry looks for the leader again.
    async fn attempt<T>(
        &mut self,
        ask: &impl AsyncFn(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, ClientError> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => Box::pin(self.connect()).await?,
        };
        let asked = ask(connection.channel.clone());
        let answer = match self.attempt_timeout {
            Some(timeout) => tokio::time::timeout(timeout + self.disk_allowance, asked).await,
            None => Ok(asked.await),
        };
        let answer = answer.map_err(|_| silence(&connection.addr))?;
        let reply = answer.map_err(|status| classify(&connection.addr, &status))?;
        self.connection = Some(connection);
        Ok(reply.into_inner())
    }

    async fn connect(&mut self) -> Result<Connection, ClientError> {
        let views: Vec<NodeView> = cluster_status(self.config).await;
        self.disk_allowance = time_for_slow_disks(&views);
        self.fails_tls = fails_tls_everywhere(&views);
        let addr = leading_view(&views)?.addr.clone();
        let connected = tokio::time::timeout(SHORT_CALL_TIMEOUT, renewal::connect(&addr, self.config)).await;
        let channel = connected.map_err(|_| silence(&addr))?;
        let channel = channel.map_err(|error| ClientError::Unavailable(error.to_string()))?;
        Ok(Connection { addr, channel })
    }
}

fn silence(leader: &str) -> ClientError {
    ClientError::Unavailable(format!("{leader} does not answer"))
}

/// Failed, if a retry would get the same answer. Otherwise Unavailable.
fn classify(leader: &str, status: &Status) -> ClientError {
    use Code::{FailedPrecondition, Internal, InvalidArgument, OutOfRange, PermissionDenied, Unimplemented};
    // A status with a source stands for a broken connection, whatever its code.
    let is_answer = status.source().is_none();
    match status.code() {
        Unimplemented if is_answer => ClientError::Failed(format!("{leader} is too old for this: upgrade it")),
        FailedPrecondition | Internal | InvalidArgument | OutOfRange | PermissionDenied if is_answer => {
            ClientError::Failed(describe(status))
        }
        _ => ClientError::Unavailable(format!("{leader}: {}", describe(status))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn is_final(status: &Status) -> bool {
        matches!(classify("n1:1", status), ClientError::Failed(_))
    }

    #[test]
    fn only_an_answer_that_would_not_change_is_final() {
        for code in [Code::Internal, Code::Unimplemented, Code::PermissionDenied, Code::FailedPrecondition] {
            assert!(is_final(&Status::new(code, "")), "{code}");
        }
        for code in [Code::ResourceExhausted, Code::Unavailable, Code::Unknown, Code::Cancelled] {
            assert!(!is_final(&Status::new(code, "")), "{code}");
        }
    }

    #[test]
    fn a_broken_connection_is_never_final() {
        let mut broken = Status::internal("h2 protocol error");
        broken.set_source(Arc::new(std::io::Error::other("reset")));
        assert!(!is_final(&broken));
    }
}
