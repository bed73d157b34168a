//! `holdfast export`.
