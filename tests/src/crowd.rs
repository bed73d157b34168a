//! Creates and removes very many files through the client library, without a mount: load for a cluster, and large
//! states.

pub mod varied;

use crate::admin;
use futures::StreamExt;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use holdfast_meta::{MetaApi, MetaClient};
use holdfast_proto::pb;
use std::ops::Range;
use std::sync::Arc;

/// Requests in flight at once.
const IN_FLIGHT: usize = 128;

/// Name of file `number`. All names have one length.
pub fn name(number: usize) -> String {
    format!("an-entry-with-a-name-of-a-usual-length-{number:08}")
}

/// Runs `work` with a client in a new session.
pub fn with_client<F: Future>(meta: &str, work: impl FnOnce(MetaClient) -> F) -> F::Output {
    let url = MetaUrl::from_arg_or_env(Some(meta)).expect("META");
    admin::runtime().block_on(async {
        let client = MetaClient::connect(MetaConfig::new(&url, None)).await.expect("connects");
        client.open_session(url.volume().expect("volume"), "test", "none").await.expect("opens");
        work(client).await
    })
}

/// Creates files with these numbers in a directory.
pub fn make(meta: &str, parent: u64, numbers: Range<usize>) {
    with_client(meta, |client| async move {
        let create = |number: usize| {
            let op = pb::CreateOp { parent, name: name(number).into(), mode: 0o644, exclusive: true, umask: 0 };
            let client = &client;
            async move { client.mutate(&pb::Creds::default(), op).await.expect("creates") }
        };
        futures::stream::iter(numbers).map(create).buffer_unordered(IN_FLIGHT).for_each(|_| async {}).await;
        client.close_session().await.expect("closes");
    });
}

/// Removes files with these numbers from a directory.
pub fn remove(meta: &str, parent: u64, numbers: Range<usize>) {
    with_client(meta, |client| async move {
        let unlink = |number: usize| {
            let op = pb::UnlinkOp { parent, name: name(number).into(), ..Default::default() };
            let client = &client;
            async move { client.mutate(&pb::Creds::default(), op).await.expect("removes") }
        };
        futures::stream::iter(numbers).map(unlink).buffer_unordered(IN_FLIGHT).for_each(|_| async {}).await;
        client.close_session().await.expect("closes");
    });
}

/// Counts the names in a directory.
pub fn count(meta: &str, parent: u64) -> usize {
    let counted = std::sync::atomic::AtomicUsize::new(0);
    with_client(meta, |client| {
        let counted = &counted;
        async move {
            let mut after = 0;
            loop {
                let ask = pb::ReaddirQuery { ino: parent, after, bytes_max: 1 << 16, with_attrs: false };
                let page = client.query(&pb::Creds::default(), ask).await.expect("lists").reply;
                counted.fetch_add(page.entries.len(), std::sync::atomic::Ordering::Relaxed);
                match page.entries.last() {
                    Some(last) if !page.end => after = last.cookie,
                    _ => break,
                }
            }
            client.close_session().await.expect("closes");
        }
    });
    counted.into_inner()
}

/// Answers the leader's questions about removed files for as long as the client lives: none of them is open here. A
/// real mount answers them too.
pub async fn answer(client: Arc<MetaClient>) {
    let Some(mut pushes) = client.take_pushes() else { return };
    while let Some(push) = pushes.recv().await {
        if let Some(pb::push::Event::Orphaned(asked)) = push.event {
            let held = pb::HoldOp { through_index: asked.through_index, inos: Vec::new() };
            // If this answer is lost, the leader asks again.
            let _ = client.mutate(&pb::Creds::default(), held).await;
        }
    }
}
