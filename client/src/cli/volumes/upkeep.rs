//! `holdfast upkeep`: runs backups, snapshots, `cluster verify`, `fsck`, `gc` and a scrub for all volumes of a cluster.

use crate::cli::flags::backup_key::KeyFlag;
use crate::cli::flags::installation::layout;
use crate::cli::stop::Stop;
use crate::cli::terminal::Terminal;
use crate::cli::{ClusterFlags, block_on, size};
use holdfast_admin::boxed;
use holdfast_admin::install::{Layout, sign_renewals};
use holdfast_admin::schedule::{Options, Runner};
use holdfast_admin::wildcard::Wildcard;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::units;
use holdfast_proto::pb;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Works for all volumes, also for new ones, whichever volume META names. It follows each with a backup, copies it to its
replicas, and runs `cluster verify`, `fsck` and `gc --delete` when they are due. A scrub reads each object once in its
period, which your store may charge for. Encrypted volumes need their keys for that ($HOLDFAST_ENCRYPT_KEY). Nothing is
repaired. In volumes with keys for writers (`holdfast keys`), it also deletes the objects of removed data.
It takes the snapshots of `holdfast config --snapshot-every`, and measures the usage for the status dashboard.

Run it on several machines if you like: one works, and the others stand by. `holdfast volumes` shows the results.
On a machine with /etc/holdfast/setup, it also signs the certificates that `holdfast renew` asks for.

Examples:
  systemctl enable --now holdfast-upkeep      # flags: UPKEEP_FLAGS in /etc/holdfast/upkeep.conf
  holdfast upkeep --scrub-every 90d --exclude 'scratch-*'
  holdfast upkeep --once --scrub-every 0

Exit codes: 0 stopped, or with --once all is done and sound; 1 otherwise; 2 wrong usage.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    key: KeyFlag,
    /// Hours of backups to keep. It can lengthen a volume's retention, but not shorten it [default: as each volume
    /// says]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Period of `cluster verify`, `fsck` and `gc --delete`. Probes run at least once an hour; 0: none of them
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = units::long_seconds)]
    check_every: u64,
    /// Read each object once in this period; 0: never
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = units::long_seconds)]
    scrub_every: u64,
    /// Most bytes a second that the scrub reads; 0: no limit
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = size::parse_rate)]
    scrub_rate: u64,
    /// Leave these volumes alone; may be repeated
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Check these volumes, but make no backups in their own buckets; may be repeated
    #[arg(long, value_name = "PATTERN")]
    no_backup: Vec<String>,
    /// Do everything now, due or not, and end. A schedule takes a snapshot only if its period has none
    #[arg(long)]
    once: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let wildcards = |patterns: &[String]| patterns.iter().map(|pattern| Wildcard::new(pattern)).collect();
    let layout = layout(None).unwrap_or_else(|_| Layout::system());
    let options = Options {
        periods: pb::CheckPeriods { check_s: args.check_every, scrub_s: args.scrub_every },
        scrub_rate: args.scrub_rate,
        backup_key: args.key.backup_key.clone(),
        keep: args.keep.map(|keep| keep as usize),
        excluded: wildcards(&args.exclude),
        without_backups: wildcards(&args.no_backup),
        lock_file: layout.upkeep_lock(),
        authority_key: layout.authority_key(),
    };
    block_on(async {
        let (runner, mut stop) = (Runner::new(config.clone(), options, &Terminal).await?, Stop::listen()?);
        match args.once {
            true => boxed::upkeep(&runner, Box::pin(stop.told())).await?,
            false => tokio::select! {
                ended = boxed::upkeep_continuously(&runner, Box::pin(stop.told())) => ended?,
                never = sign_renewals(&layout, &config, &Terminal) => match never {},
            },
        }
        Ok(ExitCode::SUCCESS)
    })
}
