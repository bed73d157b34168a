//! Nothing needs memory in proportion to the number of files.
