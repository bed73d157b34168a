//! The features of one run, drawn from its seed, and the flags that switch them on.

use crate::replica::FLAG;
use holdfast_tests::member::GROUP;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub seed: u64,
    pub block_size: &'static str,
    pub inline_max: &'static str,
    pub compress: &'static str,
    pub is_encrypted: bool,
    pub has_trash: bool,
    /// Of the volume, of a directory and of a user, all with much room.
    pub has_limits: bool,
    /// The programs run on the first one.
    pub mounts: [MountSetup; 2],
    pub gateway_has_cache: bool,
    pub has_remounts: bool,
    /// All clients read through a cache group.
    pub has_group: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct MountSetup {
    pub writeback: bool,
    pub has_cache: bool,
    pub has_stage: bool,
}

impl Setup {
    pub fn draw(seed: u64) -> Setup {
        let mut random = StdRng::seed_from_u64(seed);
        let mut pick = |all: &[&'static str]| if seed == 0 { all[0] } else { *all.choose(&mut random).expect("some") };
        let block_size = pick(&["256KiB", "64KiB", "1MiB", "4MiB"]);
        let (inline_max, compress) = (pick(&["64KiB", "4KiB", "0"]), pick(&["lz4", "zstd:1", "none"]));
        let mut has = |share| seed == 0 || random.random_bool(share);
        let mounts = [0.8, 0.5].map(|share| {
            let (writeback, has_cache) = (has(share), has(0.6));
            MountSetup { writeback, has_cache, has_stage: writeback && has_cache && has(0.7) }
        });
        let (is_encrypted, has_trash, has_limits) = (has(0.5), has(0.5), has(0.5));
        let (gateway_has_cache, has_remounts) = (has(0.6), seed.is_multiple_of(2));
        Setup {
            seed,
            block_size,
            inline_max,
            compress,
            is_encrypted,
            has_trash,
            has_limits,
            mounts,
            gateway_has_cache,
            has_remounts,
            has_group: has(0.5),
        }
    }

    pub fn gateway_flags(&self, cache_dir: &str) -> String {
        if self.gateway_has_cache { format!("--cache-size 4MiB {}", cache_flags(cache_dir)) } else { String::new() }
    }

    /// `more`: how the client uses the group. The replica stands behind it.
    pub fn group_flags(&self, more: &str) -> String {
        if self.has_group { format!("--cache-group {GROUP} {more} {FLAG}") } else { FLAG.to_owned() }
    }

    /// Clients have keys of the store that cannot delete. Their S3 server makes a run too slow for the gate's seeds.
    pub fn has_roles(&self) -> bool {
        self.seed % 4 == 2
    }

    pub fn has_tokens(&self) -> bool {
        !self.is_encrypted
    }

    pub fn has_changes(&self) -> bool {
        self.seed % 3 != 2
    }

    pub fn format_flags(&self) -> String {
        let Setup { block_size, inline_max, compress, .. } = self;
        let limits = if self.has_limits { "--capacity 100GiB --inodes 10000000" } else { "" };
        let days = u8::from(self.has_trash);
        format!(
            "--block-size {block_size} --inline-max {inline_max} --compress {compress} --trash-days {days} {limits}"
        )
    }
}

impl MountSetup {
    /// The caches are smaller than the files, so that reads reach the store. The model does not count reads (noatime).
    pub fn flags(&self, cache_dir: &str) -> String {
        let cache = cache_flags(cache_dir);
        let flags = [
            (true, "--settle-eagerly --cache-size 4MiB -o noatime"),
            (self.writeback, "--writeback"),
            (self.has_cache, &cache),
            (self.has_cache, "--compat32 --fence-file-only --soft"),
            (self.has_stage, "--stage-size 64MiB"),
        ];
        flags.iter().filter(|(is_on, _)| *is_on).map(|(_, flags)| *flags).collect::<Vec<_>>().join(" ")
    }
}

fn cache_flags(dir: &str) -> String {
    format!("--cache-dir {dir} --free-space-ratio 0.001 --cache-timeout 60")
}
