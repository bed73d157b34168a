//! Holds real filesystems against the model, step by step.

use super::Model;
use crate::fs::Fs;
use crate::gen_ops::{self, Step, Steps};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Runs `step_count` steps of `seed` on the model and on `reals`, which are views of one tree. One view does a step,
/// and another one must see its effect. (Each step opens and closes its files, so close-to-open consistency covers data
/// too.) A panic says how to repeat the run.
pub fn hold_against_model(seed: u64, step_count: usize, bytes_max: u64, reals: &[&dyn Fs]) {
    let model = Model::default();
    let mut done: Vec<(usize, Step)> = Vec::new();
    let mut turns = StdRng::seed_from_u64(seed);
    for step in
        Steps::new(seed, bytes_max).filter(|step| !gen_ops::leaves_the_filesystem(&model, step)).take(step_count)
    {
        let (actor, observer) = (turns.random_range(0..reals.len()), turns.random_range(0..reals.len()));
        let step = step.by_actor(actor as u64);
        let expected = gen_ops::run(&model, &step);
        let found = gen_ops::run(reals[actor], &step);
        done.push((actor, step));
        let compared = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            assert_eq!(found, expected, "answers differ (left: real, right: model)");
            gen_ops::compare(&model, reals[observer]);
        }));
        if compared.is_err() {
            let last: Vec<_> = done.iter().rev().take(12).rev().map(|step| format!("{step:?}")).collect();
            panic!("repeat with HOLDFAST_SEED={seed}; step {}, last steps:\n{}", done.len(), last.join("\n"));
        }
    }
}
