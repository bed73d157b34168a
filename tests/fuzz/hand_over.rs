//! What hand_over reads.
