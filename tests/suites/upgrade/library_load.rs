//! `library_load URL END` opens a volume once. It writes, syncs and reads files in the directory `library` until the
//! local file END exists, and ends at the first error. It prints the number of each file whose sync has returned.
//!
//! No target of this workspace has it. `build_release_before` builds it with the library of the release before.

use holdfast_volume::{Options, Volume};
use std::error::Error;
use std::path::Path;
use std::time::Duration;

/// Leaves the processors to the nodes and the mounts.
const PAUSE: Duration = Duration::from_millis(20);

fn path_of(number: u64) -> String {
    format!("library/{number}")
}

/// Each tenth file is too large to be inline. upgrade.sh expects the same bytes.
fn content_of(number: u64) -> String {
    let lines = if number.is_multiple_of(10) { 20_000 } else { 1 };
    format!("file {number}\n").repeat(lines)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let url = std::env::args().nth(1).ok_or("the URL of a volume is missing")?;
    let end = std::env::args().nth(2).ok_or("the name of the file that ends the load is missing")?;
    let volume = Volume::open(Options::new(&url)?).await?;
    volume.create_dir("library").await?;

    let mut number = 0;
    while !Path::new(&end).exists() {
        let file = volume.create(path_of(number)).await?;
        file.write_at(0, content_of(number)).await?;
        file.sync().await?;
        println!("{number}");
        file.close().await?;

        for written in [number, number / 2] {
            if volume.read(path_of(written)).await? != content_of(written).into_bytes() {
                return Err(format!("file {written} has wrong bytes").into());
            }
        }
        number += 1;
        tokio::time::sleep(PAUSE).await;
    }
    Ok(volume.close().await?)
}
