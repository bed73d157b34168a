//! The work of `detach --destroy`, on a machine without units.

use super::Home;
use holdfast_admin::install::{Layout, Units, destroy};
use holdfast_admin::operator::Unattended;
use holdfast_common::error::ClientError;

struct NoUnits;

impl Units for NoUnits {
    fn matching(&self, _: &str) -> Result<Vec<String>, ClientError> {
        Ok(Vec::new())
    }
    fn remove(&mut self, _: &str) -> Result<(), ClientError> {
        Ok(())
    }
}

#[test]
fn removing_a_trial_restore_keeps_the_backups_of_the_original() {
    let home = Home::new();
    home.running(&["--bucket", "./bucket"], || {});
    let backups = home.root.join("bucket/backup-data").read_dir().unwrap();
    let manifests: Vec<_> = backups.map(|backup| backup.unwrap().path().join("whole.json")).collect();
    let mut trial = home.beside("trial");
    trial.volume = "other";
    trial.running(&[], || {
        trial.command(&["restore", "data", "--yes", "--bucket", "./bucket"]).ok("restore");
        let layout = Layout::below(&trial.dir).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        // A check of upkeep may have the volume open.
        holdfast_tests::process::wait_for("the removal", || {
            runtime.block_on(destroy(&layout, "data", true, &mut NoUnits, &Unattended)).ok()
        });
    });
    assert!(manifests.iter().any(|manifest| manifest.exists()));
}
