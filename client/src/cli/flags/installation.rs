//! Which installation a command means: that of `--dir`, that of $HOLDFAST_ENV_FILE, or the system's.

use holdfast_admin::install::Layout;
use holdfast_common::error::ClientError;
use std::path::PathBuf;

pub fn layout(dir: Option<PathBuf>) -> Result<Layout, ClientError> {
    let of_variable = || Some(PathBuf::from(std::env::var_os("HOLDFAST_ENV_FILE")?).parent()?.join("."));
    let dir = dir.or_else(of_variable).filter(|dir| *dir != Layout::system().config);
    dir.map_or_else(|| Ok(Layout::system()), |dir| Layout::below(&dir))
}
