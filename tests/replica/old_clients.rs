//! Clients before version 0.6 do not check who owns a bucket. These tests send their requests.

use crate::{play, scene};
use holdfast_proto::pb::{self, upkeep_client::UpkeepClient};
use holdfast_tests::admin::runtime;
use holdfast_tests::scene::Scene;
use tonic::Status;
use tonic::transport::Channel;

/// The connection of an old client, and the backup that it has made of `myvolume`.
struct OldClient {
    upkeep: UpkeepClient<Channel>,
    settings: pb::VolumeSettings,
    pairs: Vec<pb::StatePair>,
}

impl OldClient {
    fn back_up(scene: &Scene) -> OldClient {
        runtime().block_on(async {
            let url = format!("http://{}", scene.cluster.node(1).addr());
            let mut upkeep = UpkeepClient::connect(url).await.expect("connects");
            let request = pb::DumpRequest { volume: "myvolume".into(), ..Default::default() };
            let mut frames = upkeep.dump(request).await.expect("dumps").into_inner();
            let mut settings = None;
            let mut pairs = Vec::new();
            while let Some(frame) = frames.message().await.expect("a frame") {
                settings = settings.or(frame.settings.and_then(|saved| saved.volume));
                pairs.extend(frame.pairs);
            }
            OldClient { upkeep, settings: settings.expect("settings"), pairs }
        })
    }

    fn destroy(&mut self) -> Result<(), Status> {
        let op = pb::RemoveVolumeOp { name: "myvolume".into(), uuid: self.settings.uuid.clone(), ..Default::default() };
        runtime().block_on(self.upkeep.remove_volume(op)).map(drop)
    }

    fn restore(&mut self) {
        let settings = Some(Box::new(self.settings.clone()));
        let pairs = self.pairs.clone();
        let op = pb::RestoreVolumeOp { settings, pairs, is_end: true, has_backups: true, ..Default::default() };
        runtime().block_on(self.upkeep.restore_volume(op)).expect("restores");
    }
}

#[test]
fn an_old_destroy_is_refused_while_the_objects_are_inherited_or_in_doubt() {
    let scene = scene();
    play(&scene, "formatted; rm home/myvolume-*/owner/*; fails 1 holdfast owner");
    let mut client = OldClient::back_up(&scene);
    assert!(client.destroy().expect_err("in doubt").message().contains("version 0.6"));
    scene.sh("holdfast owner --take");
    client.destroy().expect("the only owner");

    client.restore();
    assert!(client.destroy().expect_err("inherited").message().contains("version 0.6"));
    scene.sh("holdfast gc --adopt");
    client.destroy().expect("adopted");
}
