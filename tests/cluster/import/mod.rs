//! `holdfast import`.
