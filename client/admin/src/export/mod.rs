//! Writes a tree to a bucket, as plain objects.
