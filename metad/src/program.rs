//! metad: reads the settings, sets up logging, and runs one node. Exit codes: 0 stopped in order, 1 failure, 2 usage.

use crate::certificates::Certificates;
use crate::config::{Config, Flags, LogFormat};
use crate::error::MetadError;
use clap::{CommandFactory, Parser};
use holdfast_daemon::logging::journal;
use holdfast_daemon::logging::log_limit::LogLimit;
use holdfast_daemon::process::{core_dump, environment, manual, signals};
use holdfast_daemon::text::printable::LogFields;
use std::process::ExitCode;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// What openraft and sled log below the level "error" is for their developers.
const LOG_FILTER: &str = "info,openraft=error,raft_log=warn,chunked_wal=warn,sled=error,h2=warn,tower=warn";

fn start_logging(format: LogFormat) {
    let filter = EnvFilter::try_from_env("HOLDFAST_LOG").unwrap_or_else(|_| EnvFilter::new(LOG_FILTER));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(journal::Stderr::new());
    let limit = LogLimit::default();
    match format {
        LogFormat::Human => {
            builder.with_target(false).with_ansi(false).fmt_fields(LogFields).finish().with(limit).init()
        }
        LogFormat::Json => builder.json().flatten_event(true).finish().with(limit).init(),
    }
}

/// A panic in any thread ends the process. The node must not go on without one of its parts.
fn abort_on_panic() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        tracing::error!(panic = %info, "panic; this node stops");
        // It also flushes the log.
        default(info);
        std::process::abort();
    }));
}

/// Keeps files that this process writes, and dumps of its memory, from other users.
fn keep_to_ourselves() {
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o077));
    if let Err(error) = core_dump::forbid() {
        tracing::warn!(%error, "core dumps could not be disabled, and may contain keys");
    }
}

fn install_tls() -> Result<(), MetadError> {
    let installed = rustls::crypto::aws_lc_rs::default_provider().install_default();
    installed.map_err(|_| MetadError::Tls("a provider is installed already".to_owned()))
}

/// The settings have read the sealing key already. The data directory is left alone.
fn check_files(config: &Config) -> Result<(), MetadError> {
    install_tls()?;
    config.tls.as_ref().map(Certificates::open).transpose().map(drop)
}

fn run(flags: Flags) -> Result<(), MetadError> {
    if let Some(dir) = &flags.manual {
        let written = manual::write(Flags::command(), dir);
        return written.map_err(|source| MetadError::Start { what: "writing of the manual", source });
    }
    if flags.check_config {
        return check_files(&Config::load(flags)?);
    }
    signals::reset(&[]);
    let (recover, confirmed) = (flags.recover, flags.yes);
    if !recover {
        journal::never_block();
    }
    let config = &Config::load(flags)?;
    start_logging(config.log_format);
    abort_on_panic();
    // Before any thread starts, because each would get an arena, and threads inherit the priority. The first line of
    // the log starts one.
    crate::memory::share_one_arena();
    crate::priority::raise();
    keep_to_ourselves();
    holdfast_daemon::process::resources::allow_all_descriptors();
    install_tls()?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(config.rpc_threads)
        .thread_name("rpc")
        .enable_all()
        .build()
        .map_err(|source| MetadError::Start { what: "rpc runtime", source })?;
    let end = match recover {
        true => runtime.block_on(crate::recovery::run(config, confirmed)),
        false => runtime.block_on(crate::server::run(config)),
    };
    if end.is_err() {
        // Threads may wait for the disk that has failed.
        runtime.shutdown_background();
    }
    end
}

/// Prints help and version as clap formats them, but a wrong flag as one line.
fn parse_flags() -> Result<Flags, MetadError> {
    Flags::try_parse().map_err(|error| {
        if !error.use_stderr() {
            error.exit();
        }
        let text = error.to_string();
        let what = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
        MetadError::Config(format!("{} (see metad --help)", what.split_whitespace().collect::<Vec<_>>().join(" ")))
    })
}

pub fn main() -> ExitCode {
    environment::clean();
    match parse_flags().and_then(run) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            journal::print_error(&format!("metad: {}", error.with_advice()));
            ExitCode::from(error.exit_code())
        }
    }
}
