//! `holdfast bench-fleet`: tries a cluster with thousands of clients.

use crate::cli::terminal::Shown;
use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use comfy_table::{Table, presets};
use holdfast_bench::boxed;
use holdfast_bench::fleet::{Options, Scene};
use holdfast_blocks::codec::key::KeyFile;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_volume::layers::{Purpose, Setup};
use serde_json::{Map, Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast bench-fleet data --clients 1000
  holdfast bench-fleet data --clients 10000 --kill-leader 'ssh \"${LEADER%:*}\" pkill -9 metad'

Each client is one of the library, with its own connection and session. They work in one new directory of the volume,
which is removed afterwards. The last scene kills a tenth of them, and waits a minute for their sessions to end.
The exit code is 1 if an operation failed, a session was lost, or the nodes held an election by themselves.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Number of clients
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(2..=30_000))]
    clients: u32,
    /// Seconds to measure each scene
    #[arg(long, value_name = "N", value_parser = units::whole_seconds, default_value = "10")]
    secs: u64,
    /// Measure a failover: a shell command that kills the node at the address $LEADER
    #[arg(long, value_name = "COMMAND")]
    kill_leader: Option<String>,
    /// Key of an encrypted volume
    #[arg(long, value_name = "FILE")]
    encrypt_key: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    /// Be one of the processes that hold the clients
    #[arg(long, hide = true)]
    worker: bool,
}

pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let (url, mut config) = args.cluster.load()?;
    config.leases = true;
    // Thousands of clients would all read the files on this one machine.
    config.tls.iter_mut().for_each(holdfast_meta::renewal::forget_paths);
    let mut setup = Setup::new(config, url.volume()?, "bench-fleet", Purpose::Files);
    setup.key = KeyFile::or_variable(args.encrypt_key.as_deref());
    holdfast_daemon::process::resources::allow_all_descriptors();
    if args.worker {
        return block_on(boxed::work_in_fleet(setup, tokio::io::stdin(), tokio::io::stdout()))
            .map(|()| ExitCode::SUCCESS);
    }
    if !(1..=3600).contains(&args.secs) {
        return Err(ClientError::Usage(format!("--secs {}: it must be from 1 to 3600", args.secs)));
    }
    let worker = std::env::args_os().skip(1).chain(["--worker".into()]).collect();
    let options = Options { clients: args.clients as usize, secs: args.secs, kill_leader: args.kill_leader, worker };
    let progress = Shown::styled(options.steps(), "{bar:30} {pos}/{len} {msg}");
    let scenes = block_on(boxed::measure_fleet(setup, &options, &progress))?;
    drop(progress);
    match args.json {
        true => print_json(&as_json(&scenes, options.clients)),
        false => print_line(&as_table(&scenes)),
    }
    let troubles: Vec<_> =
        scenes.iter().filter_map(|it| Some(format!("{}: {}", it.name, it.trouble.as_ref()?))).collect();
    if troubles.is_empty() { Ok(ExitCode::SUCCESS) } else { Err(ClientError::Failed(troubles.join("; "))) }
}

fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

fn as_json(scenes: &[Scene], clients: usize) -> Value {
    let mut all = json!({ "clients": clients });
    for Scene { name, figures, .. } in scenes {
        let figures = figures.iter().map(|(name, value)| ((*name).to_owned(), rounded(*value).into()));
        all[name] = figures.collect::<Map<_, _>>().into();
    }
    all
}

fn as_table(scenes: &[Scene]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["SCENE", "FIGURE", "VALUE"]);
    for scene in scenes {
        for (at, (name, value)) in scene.figures.iter().enumerate() {
            table.add_row([if at == 0 { scene.name } else { "" }, name, &rounded(*value).to_string()]);
        }
    }
    table.trim_fmt()
}
