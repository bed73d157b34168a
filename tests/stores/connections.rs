//! Connections that die while they are idle, as behind a load balancer or a NAT. New ones work.

use crate::contract::open;
use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_tests::s3::S3Server;
use holdfast_tests::stores::StoreConfig;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Idle connections that each test makes.
const IDLE: usize = 24;

#[derive(Default)]
struct Balancer {
    opened: AtomicUsize,
    /// The first so many connections are dead.
    dead: AtomicUsize,
    /// Dead connections on which a request came.
    tried: AtomicUsize,
}

impl Balancer {
    /// A dead connection swallows requests, or closes when one comes.
    async fn start(target: u16, is_silent: bool) -> (u16, Arc<Balancer>) {
        let (listener, balancer) = (TcpListener::bind("127.0.0.1:0").await.expect("a port"), Arc::<Self>::default());
        let (port, own) = (listener.local_addr().expect("the port").port(), balancer.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(own.clone().relay(client, target, is_silent));
            }
        });
        (port, balancer)
    }

    async fn relay(self: Arc<Self>, mut client: TcpStream, target: u16, is_silent: bool) -> std::io::Result<()> {
        let (number, mut buffer) = (self.opened.fetch_add(1, SeqCst), vec![0; 1 << 16]);
        let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) = (client.split(), server.split());
        let up = async {
            while let count @ 1.. = from_client.read(&mut buffer).await? {
                if number < self.dead.load(SeqCst) {
                    self.tried.fetch_add(1, SeqCst);
                    return if is_silent { std::future::pending().await } else { Ok(()) };
                }
                to_server.write_all(&buffer[..count]).await?;
            }
            Ok(())
        };
        tokio::select! {
            up = up => up,
            down = tokio::io::copy(&mut from_server, &mut to_client) => down.map(drop),
        }
    }
}

async fn a_put_and_a_read_try_one_dead_connection_each(is_silent: bool) {
    let server = S3Server::start();
    let (port, balancer) = Balancer::start(server.port(), is_silent).await;
    let mut storage = StoreConfig::s3(&server).through(port).storage();
    storage.options.insert("retry_deadline_ms".into(), "2000".into());
    let (store, body) = (open(&storage), Bytes::from(vec![7; 1000]));
    let keys: Vec<String> = (0..IDLE).map(|number| number.to_string()).collect();
    try_join_all(keys.iter().map(|key| store.put(key, body.clone()))).await.expect("puts");
    try_join_all(keys.iter().map(|key| store.get_range(key, 0..1000))).await.expect("reads");
    balancer.dead.store(balancer.opened.load(SeqCst), SeqCst);
    let (read, put) = tokio::join!(store.get_range("0", 0..1000), store.put("new", body.clone()));
    assert!(read == Ok(body.clone()) && put == Ok(()), "{:?}, {put:?}", read.map(|bytes| bytes.len()));
    assert!(balancer.tried.load(SeqCst) <= 2, "{:?} dead connections were tried", balancer.tried);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_do_not_reuse_silent_connections() {
    a_put_and_a_read_try_one_dead_connection_each(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_do_not_reuse_connections_that_the_other_side_has_forgotten() {
    a_put_and_a_read_try_one_dead_connection_each(false).await;
}
