//! What other crates can ask of a single part. Each operation is described at the part that does it.

use crate::moments::History;
use crate::process::Lives;
use crate::process::system_call::Callers;
use crate::writer::Closing;
use crate::{Caller, DirItem, Fh, KernelCache, Vfs, VfsOptions};
use delegate::delegate;
use holdfast_common::Ino;
use holdfast_common::error::ClientError;
use holdfast_data::Data;
use holdfast_meta::Meta;
use holdfast_notes::Notes;
use holdfast_proto::pb;
use std::sync::Arc;
use tokio::sync::watch;

impl Vfs {
    /// The client of the cluster that `Vfs::new` was given.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The data path that `Vfs::new` was given.
    pub fn data(&self) -> &Arc<Data> {
        &self.data
    }

    /// What the next process of this mount will find.
    pub fn notes(&self) -> &Notes {
        &self.notes
    }

    pub fn options(&self) -> &VfsOptions {
        &self.options
    }

    /// Tells when the change log may have grown.
    pub fn subscribe_to_changes(&self) -> watch::Receiver<()> {
        self.subscribers.changes.subscribe()
    }

    /// Tells when the volume's settings may have changed.
    pub fn subscribe_to_settings(&self) -> watch::Receiver<()> {
        self.subscribers.settings.subscribe()
    }

    /// The task that shows other clients' changes in the open files.
    pub fn follow_open_files(&self) -> impl Future<Output = ()> + use<> {
        self.reader.clone().follow_open_files()
    }

    /// The task that sends access times.
    pub fn send_atimes_forever(&self) -> impl Future<Output = ()> + use<> {
        self.reader.clone().send_atimes_forever()
    }

    delegate! {
        to self.attributes {
            pub fn kernel_dropped_acls(&self, ino: Ino);
            pub async fn learn_root(&self) -> Result<(), ClientError>;
            pub fn lease_is_recalled(&self);
            pub fn leased_attr(&self, parent: Ino, item: &DirItem) -> Option<pb::Attr>;
            pub fn may_cache_attr(&self, attr: &pb::Attr) -> bool;
            pub fn may_cache_created(&self, attr: &pb::Attr) -> bool;
            pub fn validate_kernel_acls(&self, attr: &pb::Attr) -> bool;
        }
        to self.pages {
            pub fn awaits_read(&self, attr: &pb::Attr) -> bool;
            pub fn callers(&self) -> &dyn Callers;
            pub fn drop_attr(&self, ino: Ino);
            pub fn kernel(&self) -> Option<&dyn KernelCache>;
        }
        to self.permissions {
            pub async fn allows(&self, caller: &Caller, attr: &pb::Attr, wanted: u32) -> Result<bool, ClientError>;
        }
        to self.reader {
            pub fn note_size_request(&self, fh: Fh, attr: &mut pb::Attr);
            pub async fn send_atimes(&self);
        }
        to self.writer {
            pub fn hear_losses(&self);
            pub fn leave_unfinished(&self, fh: Fh);
            pub fn note_writer(&self, fh: Fh, thread: u32);
            pub fn set_closing(&self, closing: Closing) -> Closing;
            pub fn set_lives(&self, lives: Box<dyn Lives>);
            pub fn take_settings(&self, settings: &pb::VolumeSettings);
        }
        to self.fence {
            pub fn fenced_programs(&self) -> Vec<pb::FencedProgram>;
        }
        to self.moments {
            pub fn set_history(&self, history: Arc<dyn History>);
        }
        to self.internal {
            #[call(turn_on)]
            pub fn show_internal_files(&self, config: String);
        }
    }
}
