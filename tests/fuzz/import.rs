//! What import reads.
