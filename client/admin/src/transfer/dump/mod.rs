//! Writes the metadata of all files of a volume as lines of JSON. They are the state at one moment. Memory does not
//! grow with the volume.

pub(crate) mod lines;
pub(crate) mod settings;
mod subtree;

use crate::operator::Unattended;
use crate::{Operator, spill, upkeep};
use flate2::Compression;
use flate2::write::GzEncoder;
use holdfast_blocks::keys::volume_prefix;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::files::atomic_file;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::MetaClient;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::upkeep::Upkeep;
use holdfast_proto::ownership::Ownership;
use holdfast_proto::pb;
use lines::Lines;
use serde_json::json;
use settings::Settings;
use std::io::{BufWriter, Write};
use std::path::Path;

const WRITING: &str = "cannot write the dump";

#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The dump has only this directory of the volume, as its root.
    pub directory: Option<String>,
    /// Compress the dump with zstd.
    pub zstd: bool,
}

/// A volume that can be dumped.
pub struct Dump {
    upkeep: Upkeep,
    volume: pb::VolumeStatusReply,
    options: Options,
}

impl Dump {
    /// # Errors
    /// The cluster does not answer, or has no such volume.
    pub async fn open(config: MetaConfig, name: &str, options: Options) -> Result<Dump, ClientError> {
        let meta = MetaClient::connect(config.clone()).await?;
        let volume = meta.volume(name).await?;
        let id = volume.settings.as_ref().map_or(0, |settings| settings.id);
        Ok(Dump { upkeep: upkeep(config, id), volume, options })
    }

    /// Writes to a file, which appears when it is complete.
    ///
    /// # Errors
    /// As `write`.
    pub async fn save(&self, path: &Path, gzip: bool, operator: &dyn Operator) -> Result<(), ClientError> {
        let part = atomic_file::beside(path, 0o600).context(path.printable())?;
        if gzip {
            let mut compressed = GzEncoder::new(part.as_file(), Compression::default());
            self.write_showing(&mut compressed, operator).await?;
            compressed.finish().context(WRITING)?;
        } else {
            self.write_showing(part.as_file(), operator).await?;
        }
        part.persist(path).map_err(|failed| failed.error).context(path.printable())?;
        Ok(())
    }

    /// Shows no progress, because the output may end on the terminal.
    ///
    /// # Errors
    /// The cluster does not answer, or the output cannot be written.
    pub async fn write(&self, output: impl Write) -> Result<(), ClientError> {
        self.write_showing(output, &Unattended).await
    }

    async fn write_showing(&self, output: impl Write, operator: &dyn Operator) -> Result<(), ClientError> {
        if !self.options.zstd {
            return self.write_plain(BufWriter::new(output), operator).await;
        }
        let mut compressed = zstd::Encoder::new(output, zstd::DEFAULT_COMPRESSION_LEVEL).context(WRITING)?;
        self.write_plain(BufWriter::new(&mut compressed), operator).await?;
        Ok(compressed.finish().and_then(|mut output| output.flush()).context(WRITING)?)
    }

    /// A directory is selected from a compressed copy of the whole dump: names come after their inodes.
    async fn write_plain(&self, mut output: impl Write, operator: &dyn Operator) -> Result<(), ClientError> {
        let Dump { upkeep, volume, options } = self;
        let Some(path) = &options.directory else { return write_all(upkeep, volume, "/", output, operator).await };
        let mut copy = spill::file().and_then(|file| zstd::Encoder::new(file, 1)).map_err(|it| spill::failed(&it))?;
        write_all(upkeep, volume, path, BufWriter::new(&mut copy), operator).await?;
        let whole = copy.finish().map_err(|error| spill::failed(&error))?;
        let _waiting = operator.stage("selecting the directory", None);
        if subtree::select(&whole, path, &mut output)? {
            operator.remark(
                "the quotas of users, of groups and of the directory itself are left out: `holdfast quota list` shows \
                 them",
            );
        }
        Ok(output.flush().context(WRITING)?)
    }
}

/// `directory`: the one that will be the root of the dump.
async fn write_all(
    upkeep: &Upkeep,
    volume: &pb::VolumeStatusReply,
    directory: &str,
    mut output: impl Write,
    operator: &dyn Operator,
) -> Result<(), ClientError> {
    let broken =
        |why: &str| ClientError::Unavailable(format!("the dump was interrupted: {why}; run the command again"));
    let settings = &volume.settings.clone().unwrap_or_default();
    let lines = Lines { prefix: volume_prefix(settings), block_bytes: settings.block_size.max(1) };
    let request = pb::DumpRequest { volume: settings.name.clone(), readable: true, ..Default::default() };
    let mut frames = upkeep.dump(request).await?;
    let progress = operator.stage("copying metadata", None);
    let is_root = directory.bytes().all(|byte| byte == b'/');
    let mut is_first = true;
    while let Some(frame) = frames.message().await.map_err(|status| broken(status.message()))? {
        if std::mem::take(&mut is_first) {
            let mut head = lines::head(settings, &frame);
            head["settings"] = json!(Settings::of(settings).below(directory));
            // A volume that was loaded from a part stays a part.
            head["whole"] = (is_root && Ownership::of(settings, frame.next_session).has_named).into();
            if !volume.sources.is_empty() {
                head["format"] = lines::FORMAT.into();
            }
            writeln!(output, "{head}").context(WRITING)?;
        }
        progress.advance(frame.records.len() as u64);
        for line in frame.records.into_iter().filter_map(|record| record.record).flat_map(|record| lines.of(record)) {
            serde_json::to_writer(&mut output, &line).context(WRITING)?;
            output.write_all(b"\n").context(WRITING)?;
        }
        if frame.is_end {
            writeln!(output, "{}", json!({"end": true})).context(WRITING)?;
            return Ok(output.flush().context(WRITING)?);
        }
    }
    Err(broken("the node has ended"))
}
