//! Checks of the repository's own files: the shape of the code, the manual, dependencies and deploy/.

mod dependencies;
mod deploy;
mod manual;
mod shipped;
mod tidy;
