//! Pure: what the last probe of a volume by `holdfast upkeep` means. Times are seconds since 1970.

use crate::pb::{Probe, ProbeStep, VolumeStatusReply};

pub const STEPS: [ProbeStep; 5] =
    [ProbeStep::Reach, ProbeStep::Write, ProbeStep::Owner, ProbeStep::Backup, ProbeStep::Blocks];
pub const PERIOD_S: u64 = 3600;
/// An older result says nothing about the bucket of today.
const AGE_MAX_S: i64 = 3 * PERIOD_S as i64;

pub fn name(step: ProbeStep) -> &'static str {
    match step {
        ProbeStep::Reach => "reach",
        ProbeStep::Write => "write",
        ProbeStep::Owner => "owner",
        ProbeStep::Backup => "backup",
        ProbeStep::Blocks => "blocks",
    }
}

/// Whether a failure of this step shows that the bucket has lost objects. The other steps depend on the machine.
pub fn shows_loss(step: ProbeStep) -> bool {
    matches!(step, ProbeStep::Owner | ProbeStep::Backup | ProbeStep::Blocks)
}

pub fn recent(volume: &VolumeStatusReply, now: i64) -> Option<&Probe> {
    volume.upkeep.as_ref()?.probe.as_ref().filter(|probe| now.saturating_sub(probe.time) <= AGE_MAX_S)
}

pub fn has_failed(probe: &Probe, step: ProbeStep) -> bool {
    probe.faults.iter().any(|fault| fault.step() == step)
}
