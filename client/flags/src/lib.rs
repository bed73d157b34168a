//! What the programs holdfast and holdfast-gateway share: flags, their parsing, the settings of the machine, and the
//! log.

pub mod cache;
pub mod cache_dirs;
pub mod group;
pub mod juicefs;
pub mod juicefs_table;
pub mod logging;
pub mod machine;
pub mod mount_helper;
pub mod mount_options;
pub mod mount_point;
pub mod past;
pub mod size;
pub mod tls;
pub mod values;

use clap::Parser;
use holdfast_common::error::ClientError;
use holdfast_daemon::logging::journal;
use holdfast_daemon::process::signals;
use holdfast_fuse::keeper;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;
use std::ffi::OsString;
use tls::TlsFlags;

/// Arguments of every subcommand that connects to the cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct ClusterFlags {
    /// Volume: holdfast://host1:port,host2:port,host3:port/volume [default: $HOLDFAST_META]
    #[arg(value_name = "META")]
    pub meta: Option<String>,
    #[command(flatten)]
    pub tls: TlsFlags,
}

impl ClusterFlags {
    /// # Errors
    /// Usage, with what to do.
    pub fn load(&self) -> Result<(MetaUrl, MetaConfig), ClientError> {
        let url = mount_point::meta(self.meta.as_deref())?;
        let config = MetaConfig::new(&url, self.tls.load()?);
        holdfast_meta::connection::known::share_in_process(&config);
        Ok((url, config))
    }
}

/// What each program does first: resets signals, reads the settings of the machine, and chooses the library for TLS.
pub fn prepare() {
    let flag = format!("--{}=", keeper::FLAG);
    let is_server = std::env::args_os().any(|arg| arg.as_encoded_bytes().starts_with(flag.as_bytes()));
    // The server of a mount has the variables of its keeper. What the file says by now is for later mounts.
    if is_server {
        signals::reset(&keeper::SIGNALS.map(|signal| signal as i32));
    } else {
        signals::reset(&[]);
        machine::load();
    }
    // Fails only if one is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// The arguments of a command. Help, version and wrong usage end the process.
pub fn parse<P: Parser>(args: Vec<OsString>, command: &str) -> P {
    juicefs::names::parse(args, command).unwrap_or_else(|(error, advice)| refuse_usage(&error, advice))
}

/// Prints help and version as clap does. Prints wrong usage as one line.
fn refuse_usage(error: &clap::Error, advice: Option<&str>) -> ! {
    let text = error.to_string();
    let what = text.split("\n\n").next().unwrap_or_default();
    match what.strip_prefix("error: ") {
        Some(what) if error.use_stderr() => {
            let words: Vec<_> = what.split_whitespace().collect();
            let mut tips = text.lines().filter_map(|line| line.trim().strip_prefix("tip: "));
            let similar = tips.find(|tip| tip.contains("similar")).map(|tip| format!("{tip}; ")).unwrap_or_default();
            let advice = advice.map_or_else(|| format!("{similar}see holdfast --help"), str::to_owned);
            journal::print_error(&format!("holdfast: {} ({advice})", words.join(" ")));
        }
        // Without a subcommand, clap prints the whole help.
        _ => error.exit(),
    }
    std::process::exit(2)
}
