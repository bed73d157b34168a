//! Licences, sources and versions of all dependencies, held to deny.toml. And the size of the first build.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

const TARGET: &str = "x86_64-unknown-linux-gnu";

/// The strings of a list in deny.toml. Of an item with several, the name of the crate.
fn list(text: &str, name: &str) -> BTreeSet<String> {
    let (_, rest) = text.split_once(&format!("\n{name} = [")).expect("deny.toml has the list");
    let items = rest.split(']').next().unwrap_or_default();
    let of_line = |line: &str| {
        let count = if line.contains("crate =") { 1 } else { usize::MAX };
        line.split('"').skip(1).step_by(2).take(count).map(str::to_owned).collect::<Vec<_>>()
    };
    items.lines().flat_map(of_line).collect()
}

/// Whether an SPDX expression can be met with these licences. `A/B` is the old form of `A OR B`.
fn is_allowed(expression: &str, allowed: &BTreeSet<String>) -> bool {
    // An exception only adds permissions.
    let is_met = |wanted: &spdx::LicenseReq| wanted.license.id().is_some_and(|id| allowed.contains(id.name));
    spdx::Expression::parse_mode(expression, spdx::ParseMode::LAX).is_ok_and(|parsed| parsed.evaluate(is_met))
}

#[test]
fn dependencies_have_allowed_licences_known_sources_and_one_version() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let rules = std::fs::read_to_string(root.join("deny.toml")).expect("deny.toml");
    let (allowed, skipped) = (list(&rules, "allow"), list(&rules, "skip"));
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--format-version=1", "--locked", "--offline", "--filter-platform", TARGET]);
    let output = cargo.current_dir(root).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");

    let used = metadata["resolve"]["nodes"].as_array().expect("nodes").iter();
    let used: BTreeSet<&str> = used.filter_map(|node| node["id"].as_str()).collect();
    let packages = metadata["packages"].as_array().expect("packages").iter();
    let (mut versions, mut complaints) = (BTreeMap::<&str, BTreeSet<&str>>::new(), Vec::new());
    for package in packages.filter(|package| package["id"].as_str().is_some_and(|id| used.contains(id))) {
        let text = |field: &str| package[field].as_str().unwrap_or_default();
        versions.entry(text("name")).or_default().insert(text("version"));
        let exception = format!("{{ crate = \"{}\", allow = [\"{}\"] }}", text("name"), text("license"));
        if !is_allowed(text("license"), &allowed) && !rules.contains(&exception) {
            complaints.push(format!("{} has the licence \"{}\"", text("name"), text("license")));
        }
        if !matches!(text("source"), "" | "registry+https://github.com/rust-lang/crates.io-index") {
            complaints.push(format!("{} comes from {}", text("name"), text("source")));
        }
    }
    assert!(versions.len() > 100, "the dependencies were found");
    for (name, versions) in &versions {
        match (versions.len() > 1, skipped.contains(*name)) {
            (true, false) => complaints.push(format!("{name} has several versions: {versions:?}")),
            (false, true) => complaints.push(format!("{name} has one version now: remove it from deny.toml")),
            _ => {}
        }
    }
    assert!(complaints.is_empty(), "{}", complaints.join("\n"));
}

#[test]
fn licence_expressions_are_understood() {
    let allowed = BTreeSet::from(["MIT".to_owned(), "ISC".to_owned()]);
    let met = |expression| is_allowed(expression, &allowed);
    assert!(met("MIT") && met("GPL-3.0 OR MIT") && met("Apache-2.0/MIT") && met("(MIT OR Zlib) AND ISC"));
    assert!(!met("GPL-3.0") && !met("MIT AND X") && !met("(MIT OR ISC) AND X") && !met(""));
}

/// Crates of others that `metad` and `holdfast` need, and MiB of each compiled library. The time of the first build
/// follows them, and should stay under five minutes on two cores. Measure `make demo` before you raise one.
const CRATES_MAX: usize = 360;
const LIBRARY_MIB_MAX: u64 = 20;
const LARGE_LIBRARIES: [(&str, u64); 7] = [
    ("holdfast", 32),
    ("holdfast_admin", 73),
    ("holdfast_blocks", 33),
    ("holdfast_meta", 32),
    ("holdfast_vfs", 41),
    ("metad", 68),
    ("object_store", 31),
];

/// The sizes above are those of the gate's build. Plain `cargo test` optimises less and has more codegen units, which
/// adds up to a quarter. It may also have another compiler, so it gets half as much again.
fn mib_max(library: &str) -> u64 {
    let in_gate = *BTreeMap::from(LARGE_LIBRARIES).get(library).unwrap_or(&LIBRARY_MIB_MAX);
    let is_gate = std::env::var_os("HOLDFAST_GATE").is_some();
    if is_gate { in_gate } else { in_gate * 3 / 2 }
}

#[test]
fn the_first_build_does_not_grow() {
    let tree = "tree -p holdfast-metad -p holdfast-client -e normal,build --prefix none --locked --offline --format";
    let mut cargo = Command::new(env!("CARGO"));
    let output = cargo.args(tree.split(' ')).args(["{lib} {p}", "--target", TARGET]).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).expect("text");
    let crates: BTreeSet<_> = text.lines().filter_map(|line| line.trim_end_matches(" (*)").split_once(' ')).collect();
    let count = crates.iter().filter(|(_, package)| !package.starts_with("holdfast-")).count();
    assert!(count <= CRATES_MAX, "{count} crates, and {CRATES_MAX} are allowed");

    // The smallest build of each library counts: others may have debug information. A warm `target` also has builds of
    // earlier commits, so this test can pass there and fail in a new clone.
    let mut sizes = BTreeMap::<&str, u64>::new();
    let entries = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let packages = entries(holdfast_tests::process::bin_dir().join("build"));
    let builds = packages.flat_map(|package| entries(package.path()));
    for file in builds.flat_map(|build| entries(build.path().join("out"))) {
        let name = file.file_name().to_string_lossy().into_owned();
        let library = name.strip_suffix(".rlib").and_then(|name| name.strip_prefix("lib")?.split('-').next());
        if let (Some((library, _)), Ok(about)) = (crates.iter().find(|(own, _)| Some(*own) == library), file.metadata())
        {
            let mib = sizes.entry(library).or_insert(u64::MAX);
            *mib = (about.len() >> 20).min(*mib);
        }
    }
    assert!(sizes.len() > 100, "the libraries were found");
    sizes.retain(|library, mib| *mib > mib_max(library));
    assert!(sizes.is_empty(), "too large, MiB: {sizes:?}; `cargo llvm-lines` shows what is generated");
}
