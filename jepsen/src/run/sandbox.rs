//! The setup `tokens`: mounts have only a token, and reach only two proxies.

use super::setup::HOME;
use holdfast_meta::token::Token;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::mount::Mount;
use holdfast_tests::net::Net;
use holdfast_tests::token_proxy::TokenProxy;
use parking_lot::Mutex;
use std::fs;
use std::os::unix::fs::chown;
use std::path::Path;

/// Owns the token's directory.
const USER: u32 = 1700;

pub(super) struct Sandbox {
    /// They run outside the namespaces. The first one was killed last.
    proxies: Mutex<[TokenProxy; 2]>,
    pub token_file: String,
    /// The META argument of the token's mounts.
    pub meta: String,
}

impl Sandbox {
    /// `authority`: the directory of the cluster's certificates.
    pub fn start(cluster: &Cluster, meta: &str, authority: &Path, client_count: u64) -> Sandbox {
        let net = cluster.net();
        let proxies = [(); 2].map(|()| TokenProxy::start_on(&net.outside(), meta, authority));
        for client in 0..client_count {
            net.confine(Net::client(client), &proxies.each_ref().map(|proxy| proxy.addr.as_str()));
        }

        let root = Mount::start(meta);
        let home = root.path(HOME).to_string_lossy().into_owned();
        fs::create_dir(&home).expect("make a home");
        chown(&home, Some(USER), Some(USER)).expect("give it away");
        let create = ["token", "create", &home, "--for", "7d", "--capacity", "1TiB"];
        let text = cluster.holdfast(&create).ok("holdfast token create").stdout;
        let token_file = authority.join("token").to_string_lossy().into_owned();
        fs::write(&token_file, &text).expect("save the token");
        let meta = Token::parse(&text).expect("a token").url().to_string();
        Sandbox { proxies: proxies.into(), token_file, meta }
    }

    /// They are killed in turn, because mounts stay with the one that works.
    pub(crate) fn kill_proxy(&self) {
        let mut proxies = self.proxies.lock();
        proxies.rotate_left(1);
        proxies[0].server.end(libc::SIGKILL);
    }

    pub(crate) fn restart_proxy(&self) {
        self.proxies.lock()[0].server.restart();
    }
}
