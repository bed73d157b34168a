//! Makes the objects of a bucket files of a volume.
