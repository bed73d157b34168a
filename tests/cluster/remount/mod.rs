//! A mount goes on in a new process.
