//! `holdfast::vfs` of version 0.2.

pub use holdfast_vfs::{NameInDir as Place, *};

pub mod ops {
    pub use holdfast_vfs::ops::*;

    pub mod open {
        pub use holdfast_vfs::Opened;
    }

    pub mod rename {
        pub use holdfast_vfs::NameInDir as Place;
    }
}
