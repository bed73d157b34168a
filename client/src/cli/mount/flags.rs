//! The flags of `holdfast mount`. A field here is also an option of `-o` and of fstab (line.rs).

use crate::cli::flags::cache::{CacheFlags, RateFlags};
use crate::cli::flags::group::GroupFlags;
use crate::cli::size;
use crate::cli::tls::TlsFlags;
use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use holdfast_daemon::text::units;
use holdfast_flags::past::PastFlags;
use holdfast_meta::config::ReadFrom;
use std::path::PathBuf;

#[derive(Clone, Debug, Default, clap::Args)]
pub struct Args {
    /// Volume (holdfast://host:port,.../volume) [default: $HOLDFAST_META], and the directory to mount it on
    #[arg(required = true, num_args = 1..=2, value_names = ["META", "DIR"])]
    pub places: Vec<PathBuf>,
    /// Serve the mount in the background, and return when it is ready
    #[arg(short = 'd', long)]
    pub background: bool,
    /// Mount options as in fstab, e.g. ro,noexec,allow_other,subdir=PATH; suid and dev are off unless given
    #[arg(short = 'o', long = "options", value_name = "OPTS")]
    pub options: Vec<String>,
    /// Mount read-only
    #[arg(long)]
    pub read_only: bool,
    /// Do not wait for the cluster in directories that only this mount uses; fsync does
    #[arg(long)]
    pub writeback: bool,
    /// Fail a call with EIO after 60 s of an outage, unless its change was sent; otherwise calls wait
    #[arg(long)]
    pub soft: bool,
    /// Mount this directory of the volume as the root
    #[arg(long, value_name = "PATH")]
    pub subdir: Option<String>,
    /// Mount the directory that the token in this file opens, through its proxies; no META is needed
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// File with the key of an encrypted volume [default: $HOLDFAST_ENCRYPT_KEY]
    // With `env`, the variable would win against `-o`, and get into fstab.
    #[arg(long, value_name = "FILE")]
    pub encrypt_key: Option<PathBuf>,
    #[command(flatten)]
    pub cache: CacheFlags,
    #[command(flatten)]
    pub group: GroupFlags,
    /// With --writeback: so much new data may wait in --cache-dir for its upload. Until then only this disk has it
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub stage_size: Option<u64>,
    #[command(flatten)]
    pub rates: RateFlags,
    /// Memory for written data that is not uploaded yet [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    pub buffer_size: Option<u64>,
    /// Maximum number of parallel uploads [default: 32]
    #[arg(long, value_name = "COUNT")]
    pub max_uploads: Option<usize>,
    /// How long the kernel may cache attributes; 0 shows changes by other clients at once [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub attr_cache: Option<f64>,
    /// How long the cluster need not be asked when a file is opened again; 0 keeps close-to-open [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub open_cache: Option<f64>,
    /// How long the kernel may cache names; 0 shows changes by other clients at once [default: 0]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds)]
    pub entry_cache: Option<f64>,
    /// Which node answers what no lease covers; `any` takes load off the leader [default: leader]
    #[arg(long, value_name = "NODE", value_parser = read_from())]
    pub read_from: Option<ReadFrom>,
    /// How long to wait for a cluster that does not answer; `infinity` waits for ever [default: 10]
    #[arg(long, value_name = "SECONDS")]
    pub connect_timeout: Option<String>,
    /// Log file [default with -d: holdfast-VOLUME.log in /var/log for root, else in ~/.local/state]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// Write a line for each request of an application to this file: operation, inode, caller, result, seconds
    #[arg(long, value_name = "FILE")]
    pub access_log: Option<PathBuf>,
    /// Serve metrics for Prometheus at http://ADDR/metrics; ADDR must be local, e.g. 127.0.0.1:9567
    #[arg(long, value_name = "ADDR")]
    pub metrics: Option<String>,
    /// Also write the mount to /etc/fstab
    #[arg(long)]
    pub update_fstab: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
    #[command(flatten)]
    pub past: PastFlags,
    /// Ask the cluster each time, also for what nobody else can have changed
    #[arg(long)]
    pub no_leases: bool,
    /// Leave deleting and packing the volume's objects to other clients; at least one must do it
    #[arg(long)]
    pub no_bgjob: bool,
    /// Leave out .stats, .accesslog and .config, for programs that must not find these names in the root
    #[arg(long)]
    pub no_internal_files: bool,
    /// Keep offsets in directories and the counts of statfs within 32 bits, for programs without large-file support
    #[arg(long)]
    pub compat32: bool,
    /// After a lost lock, refuse only changes of the locked file; for NFS and SMB servers, which lock for many clients
    #[arg(long)]
    pub fence_file_only: bool,
    /// Neither check nor show nor set ACLs, which makes `ls -l` faster; only for volumes without ACLs
    #[arg(long)]
    pub no_acl: bool,
    /// Let the mount end when its process dies, as $HOLDFAST_TAKE_OVER=off does; otherwise a new one takes over
    #[arg(long)]
    pub no_take_over: bool,
    /// Allow idmapped mounts of this one, as pods with hostUsers: false need [default: with allow_other, outside of
    /// containers]
    #[arg(long, conflicts_with = "no_idmap")]
    pub idmap: bool,

    /// Do not allow them
    #[arg(long)]
    pub no_idmap: bool,

    /// Mount also on Linux before 5.10, or where locks exclude no other machine, as under gVisor
    #[arg(long)]
    pub unsafe_kernel: bool,

    /// Show files in snapshots with the inode numbers of their sources, so that backup tools find them unchanged
    #[arg(long)]
    pub source_inodes: bool,

    /// For tests: pack and compact after each commit
    #[arg(long = "settle-eagerly", hide = true)]
    pub pack_eagerly: bool,
    /// Set by -d for the process in the background
    #[arg(long, hide = true)]
    pub background_child: bool,
    /// Set by the keeper for the process that serves: the descriptor of their socket
    #[arg(long = holdfast_fuse::keeper::FLAG, hide = true, value_name = "FD")]
    pub keeper: Option<i32>,
    /// Do not mount, but go on with the mount whose spare comes from this Unix socket
    #[arg(long, hide = true, value_name = "SOCKET")]
    pub adopt: Option<PathBuf>,
    /// Do not mount, but try whether this process could serve the mount that runs there
    #[arg(long, hide = true)]
    pub rehearse: bool,
    /// For tests: act as on a kernel before Linux 6.9
    #[arg(long, hide = true)]
    pub no_resend: bool,
    /// For tests: seconds without progress after which SIGTERM gives unsaved data up
    #[arg(long, hide = true, value_name = "SECONDS")]
    pub stop_timeout: Option<u64>,
}

fn read_from() -> impl TypedValueParser<Value = ReadFrom> {
    let leader = PossibleValue::new("leader").help("The leader answers all");
    let any = PossibleValue::new("any").help("A follower answers what no lease covers");
    PossibleValuesParser::new([leader, any]).map(|name| if name == "any" { ReadFrom::Any } else { ReadFrom::Leader })
}
