//! Compiles the interfaces that a CSI driver serves (vendor/csi).
use std::error::Error;

const DIRECTORY: &str = "../../vendor/csi";
const FILES: [&str; 2] = ["csi.proto", "pluginregistration.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={DIRECTORY}");
    let descriptors = protox::compile(FILES, [DIRECTORY])?;
    tonic_prost_build::configure()
        .btree_map(".")
        .disable_comments(["."])
        .generate_default_stubs(true)
        .compile_fds(descriptors)?;
    Ok(())
}
