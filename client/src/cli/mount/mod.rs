//! `holdfast mount`: mounts a volume, and ends when it is unmounted and all data is uploaded. The process that was
//! started becomes the mount's keeper, and its child serves (`serve`). `background` starts it in the background.

mod background;
mod descriptors;
mod fixed;
mod flags;
pub(super) mod guard;
pub(super) mod line;
mod plan;
mod rehearsal;
pub(super) mod remount;
mod report;
mod serve;
mod sizes;
mod token;
mod ulimits;
pub mod umount;
pub(super) mod umount_helper;

use self::background::Starter;
use self::line::Line;
use self::plan::Plan;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::logging::journal;
use holdfast_daemon::process::core_dump;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::keeper::held::Held;
use holdfast_fuse::keeper::{self, remote::Spare};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

/// Returns after the unmount. With `-d`, returns when the mount is ready.
///
/// # Errors
/// Usage, why the volume could not be mounted, or what was not saved at its end.
pub fn run(line: Line) -> Result<ExitCode, ClientError> {
    ulimits::fit();
    if let Some(fd) = line.value(keeper::FLAG).and_then(|fd| fd.parse().ok()) {
        journal::never_block();
        return serve::run(line, fd);
    }
    let child = line.has("background-child");
    let done = Plan::new(line).and_then(|plan| {
        ulimits::check(&plan.args)?;
        if plan.args.rehearse {
            return rehearsal::run(&plan);
        }
        let is_parent = plan.args.background && !child;
        if !is_parent {
            journal::never_block();
        }
        plan.notes.iter().for_each(|note| journal::print_remark(&format!("holdfast: {note}")));
        if is_parent { background::start(&plan) } else { keep(&plan) }
    });
    if child && let Err(error) = &done {
        // The parent prints the error. Once the mount is ready, the parent is gone, but the log has the error.
        background::tell_failure(error);
    }
    done.map(|()| ExitCode::SUCCESS)
}

/// Keeps the mount in this process.
fn keep(plan: &Plan) -> Result<(), ClientError> {
    // The server reports it if this fails.
    let _ = core_dump::forbid();
    let adopted = plan.args.adopt.as_deref().map(|socket| adopt(plan, socket)).transpose()?;
    let args = plan.arguments(&plan.line.clone().without(&["adopt"]));
    keeper::run(plan.dir.clone(), args, adopted, &mut Starter::new(plan))
}

fn adopt(plan: &Plan, socket: &Path) -> Result<Held, ClientError> {
    let spare = Spare::receive(UnixStream::connect(socket).context(format_args!("--adopt {}", socket.printable()))?)?;
    fixed::check(&Line::of(&spare.args)?, &plan.line).map(|()| spare.held)
}
