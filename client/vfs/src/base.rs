//! The layers below the filesystem, and the tables that all its parts share. A part copies from here what it needs.

use crate::inodes::{Inodes, unused_max};
use crate::open_files::OpenFiles;
use crate::orphans::Orphans;
use crate::pages::PageCache;
use crate::{Outages, VfsOptions, abandoned};
use holdfast_data::Data;
use holdfast_meta::Meta;
use holdfast_notes::Notes;
use std::sync::Arc;

pub(crate) struct Base {
    pub meta: Meta,
    pub data: Arc<Data>,
    pub notes: Notes,
    pub options: VfsOptions,
    pub outages: Outages,
    pub inodes: Arc<Inodes>,
    pub pages: Arc<PageCache>,
    pub orphans: Orphans,
    pub files: Arc<OpenFiles>,
    pub abandoned: Arc<abandoned::Table>,
}

impl Base {
    pub fn new(meta: Meta, data: Arc<Data>, options: VfsOptions) -> Self {
        let notes = meta.notes();
        let inodes = Arc::new(Inodes::new(options.open_cache));
        let outages = Outages::new(meta.clone(), data.clone());
        let pages = PageCache::new(data.clone(), notes.clone(), outages.clone(), unused_max(options.open_cache));
        let orphans = Orphans::new(meta.clone(), inodes.clone(), pages.clone());
        let files = Arc::new(OpenFiles::new(notes.clone(), inodes.clone(), orphans.sender()));
        let abandoned = Arc::new(abandoned::Table::new(notes.clone()));
        Base { meta, data, notes, options, outages, inodes, pages, orphans, files, abandoned }
    }
}
