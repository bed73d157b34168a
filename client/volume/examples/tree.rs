//! Writes, lists, clones and reads a tree: `tree data`, or `tree holdfast://10.0.0.1:9460/data`

use holdfast_volume::{FileType, Options, Volume};
use std::path::PathBuf;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let name = std::env::args().nth(1).ok_or("the name or URL of a volume is missing")?;
    let volume = Volume::open(Options::from_env(Some(&name))?).await?;

    volume.create_dir_all("example/v1/shards").await?;
    volume.write("example/v1/README", "three shards\n").await?;
    for shard in 0..3 {
        volume.write(format!("example/v1/shards/{shard}"), vec![shard; 5 << 20]).await?;
    }

    let count = volume.clone_tree("example/v1", "example/v2").await?;
    println!("cloned {count} files and directories");

    let mut dirs = vec![PathBuf::from("example/v2")];
    while let Some(dir) = dirs.pop() {
        for entry in volume.read_dir(&dir).await?.sorted().await? {
            let path = dir.join(entry.name);
            match entry.file_type {
                FileType::Dir => dirs.push(path),
                _ => println!("{}: {} bytes", path.display(), volume.read(&path).await?.len()),
            }
        }
    }

    volume.remove_dir_all("example").await?;
    Ok(volume.close().await?)
}
