//! Pure: the findings about data that clients have lost. A loss becomes advice when its file is removed or replaced, or
//! after some days. Later it ends by itself.

use super::volume::name_of;
use super::{Finding, Kind, Severity};
use holdfast_proto::date::rfc3339;
use holdfast_proto::limits::LOSS_KEPT_S;
use holdfast_proto::pb::{self, LossCause};

/// Longer than a weekend.
const URGENT_S: i64 = 3 * 86_400;

pub(super) fn all(volume: &pb::VolumeStatusReply, now: i64) -> Vec<Finding> {
    let Some(losses) = &volume.losses else { return Vec::new() };
    let name = name_of(volume);
    let named = losses.named.iter().filter_map(|loss| of_file(name, loss, now));
    named.chain(of_unnamed(name, losses, now)).collect()
}

/// None: the loss is too old.
fn severity(recorded: i64, now: i64) -> Option<Severity> {
    match now.saturating_sub(recorded) {
        ..URGENT_S => Some(Severity::DataAtRisk),
        URGENT_S..LOSS_KEPT_S => Some(Severity::Advice),
        _ => None,
    }
}

fn reason(cause: LossCause) -> &'static str {
    match cause {
        LossCause::Unsaved => "it could not be saved",
        LossCause::Superseded => "another client changed the file before it was saved",
        LossCause::Unsent => "the changes never reached the cluster",
        LossCause::Crash => "a process of the mount died",
        LossCause::Stage => "a staged block was damaged or gone",
    }
}

fn of_file(name: &str, loss: &pb::Loss, now: i64) -> Option<Finding> {
    let by_age = severity(loss.recorded, now)?;
    let pb::Loss { host, mountpoint, path, .. } = loss;
    let file = loss.file.unwrap_or_default();
    let ino = file.ino;
    let place = if path.is_empty() { format!("inode {ino}") } else { path.clone() };
    let problem = format!(
        "the machine {host} ({mountpoint}) lost data of {place} in volume {name:?} at {}: {}",
        rfc3339(file.time),
        reason(file.cause())
    );
    let repair = "check its contents, and write it again or restore it (docs/operate/failures.md#lost-data)";
    let (severity, remedy) = if loss.is_removed {
        (Severity::Advice, "it has been removed or replaced since; check any copies that were made of it".to_owned())
    } else if path.is_empty() {
        (by_age, format!("find it with `find MOUNTPOINT -inum {ino}`, {repair}"))
    } else {
        (by_age, repair.to_owned())
    };
    Some(Finding::new(Kind::LostData, severity, problem, remedy).about(format!("{name}/{ino}/{}", loss.recorded)))
}

fn of_unnamed(name: &str, losses: &pb::Losses, now: i64) -> Option<Finding> {
    let severity = severity(losses.unnamed_recorded, now).filter(|_| losses.unnamed > 0)?;
    let last = rfc3339(losses.unnamed_recorded);
    let problem = format!("up to {} more files of volume {name:?} lost data, the last at {last}", losses.unnamed);
    let remedy = "search the logs of its clients for \"is lost\", and check what they were writing";
    Some(Finding::new(Kind::LostData, severity, problem, remedy).about(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_becomes_advice_with_its_age_or_the_removal_of_its_file_and_then_ends() {
        let named = [false, true].map(|is_removed| pb::Loss { is_removed, ..Default::default() }).into();
        let losses = Some(pb::Losses { named, unnamed: 5, unnamed_recorded: 0 });
        let volume = pb::VolumeStatusReply { losses, ..Default::default() };
        let severities = |now| all(&volume, now).iter().map(|finding| finding.severity).collect::<Vec<_>>();
        assert_eq!(severities(URGENT_S - 1), [Severity::DataAtRisk, Severity::Advice, Severity::DataAtRisk]);
        assert_eq!(severities(URGENT_S), [Severity::Advice; 3]);
        assert!(severities(LOSS_KEPT_S).is_empty());
    }
}
