//! The data path: writing, staging, compacting and reading the bytes of files.

pub mod clones;
pub mod compaction;
pub mod compression;
pub mod copied_machines;
pub mod full;
pub mod inline;
pub mod many_outputs;
pub mod preallocation;
pub mod random_reads;
pub mod rates;
pub mod read_ahead;
pub mod scratch_files;
pub mod stage;
pub mod unsaved;
pub mod waiting_for_room;
pub mod writeback;
pub mod writeback_upkeep;
