//! The stream of a simulated client to one node.

use holdfast_proto::pb::{self, ClientFrame, push, request};
use tokio::sync::mpsc::UnboundedSender;

pub struct Line {
    pub frames: UnboundedSender<ClientFrame>,
    pub inbound: tonic::Streaming<pb::ServerFrame>,
    /// Directories that others wait for.
    pub recalled: Vec<u64>,
    /// The cluster's feature level.
    pub level: u32,
}

impl Line {
    /// With `obliges`, it returns as soon as others wait for a directory.
    pub async fn ask(&mut self, id: u64, body: request::Body, obliges: bool) -> Option<pb::Response> {
        let request = pb::Request { id, body: Some(body) };
        self.frames.send(ClientFrame { requests: vec![request], ..Default::default() }).ok()?;
        while !obliges || self.recalled.is_empty() {
            let responses = self.hear().await?;
            if let Some(response) = responses.into_iter().find(|response| response.id == id) {
                return Some(response);
            }
        }
        None
    }

    pub async fn hear(&mut self) -> Option<Vec<pb::Response>> {
        let frame = self.inbound.message().await.ok()??;
        for push in frame.pushes {
            if let Some(push::Event::RecallOwned(recall)) = push.event {
                self.recalled.extend(recall.dirs);
            }
        }
        self.level = frame.welcome.map_or(self.level, |welcome| welcome.level);
        Some(frame.responses)
    }
}
