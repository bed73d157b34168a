//! soak: one cluster and its mounts for hours. A history of that length would not fit into memory, and the workloads
//! only add files. So they run in rounds, and after each one the volume is emptied.

use super::run::Run;
use crate::checker::levels::{self, ROUNDS_MIN};
use crate::run::{self, Plan};
use clap::Args;
use std::time::Instant;

#[derive(Debug, Args)]
#[command(
    after_help = "--time is that of one round. Example:\n  jepsen soak --workload all --nemesis all --minutes 120"
)]
pub(super) struct Soak {
    #[command(flatten)]
    run: Run,
    /// Begin no round after so many minutes, if --rounds are done
    #[arg(long, default_value_t = 120)]
    minutes: u64,
    /// Make at least so many rounds. With fewer than eight, the run is not checked for leaks
    #[arg(long, default_value_t = ROUNDS_MIN)]
    rounds: usize,
}

impl Soak {
    pub(super) fn run(&self) -> Result<u8, String> {
        let (first, say) = (self.run.plan()?, |step: &str| println!("  {step}"));
        let world = run::start(&first, &say)?;
        let (began, mut rounds, mut worst) = (Instant::now(), Vec::new(), 0);
        while rounds.len() < self.rounds.max(1) || began.elapsed().as_secs() / 60 < self.minutes {
            let plan = Plan { seed: first.seed.wrapping_add(rounds.len() as u64), ..first.clone() };
            worst = worst.max(self.run.write_all(&plan, &run::round(&plan, &world, &say)?)?);
            let spared = world.empty(plan.may_leak())?;
            let levels = run::levels::measure(&world, spared);
            println!("round {} ends at {} s: {levels:?}", rounds.len() + 1, began.elapsed().as_secs());
            rounds.push(levels);
        }
        if rounds.len() < ROUNDS_MIN {
            println!("not checked for leaks: a trend needs {ROUNDS_MIN} rounds");
            return Ok(worst);
        }
        let (table, is_level) = levels::judge(&rounds);
        print!("{table}");
        Ok(worst.max(u8::from(!is_level)))
    }
}
