//! A proxy for tokens as a process.

use crate::member::Member;
use crate::ports::free_port;
use crate::process;
use std::path::Path;

/// Its name in grants.
pub const NAME: &str = "proxy@127.0.0.1";

pub struct TokenProxy {
    pub server: Member,
    pub addr: String,
    pub metrics_port: u16,
}

impl TokenProxy {
    /// `authority`: the directory of the cluster's certificates.
    pub fn start(meta: &str, authority: &Path) -> TokenProxy {
        TokenProxy::start_on("127.0.0.1", meta, authority)
    }

    pub fn start_on(host: &str, meta: &str, authority: &Path) -> TokenProxy {
        let [ca, cert, key] =
            ["ca.pem", &format!("proxy@{host}.pem"), &format!("proxy@{host}.key")].map(|name| authority.join(name));
        if !cert.exists() {
            let mut command = process::command("holdfast");
            command.args(["cert", "proxy", host]).current_dir(authority);
            process::run(command).ok("a proxy's certificate");
        }
        let addr = format!("{host}:{}", free_port());
        let metrics_port = free_port();
        let args =
            ["proxy", meta, "--listen", &addr, "--metrics", &format!("127.0.0.1:{metrics_port}")].map(str::to_owned);
        let server = Member::run(move |_| {
            let mut command = process::command("holdfast");
            command.args(&args);
            command.envs([("HOLDFAST_TLS_CA", &ca), ("HOLDFAST_TLS_CERT", &cert), ("HOLDFAST_TLS_KEY", &key)]);
            command
        });
        TokenProxy { server, addr, metrics_port }
    }
}
