//! What users install: the features that its programs are built with, and the dependencies of its packages.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Features and crates that only tests may have.
const FOR_TESTS: [&str; 4] = ["test-util", "faults", "holdfast-tests", "proptest"];

/// Programs that a minimal system lacks, with the packages that have them in Debian and in Fedora.
const PROGRAMS: [(&str, &str, &str); 3] =
    [("/bin/kill ", "procps", "util-linux"), ("pkill ", "procps", "procps-ng"), ("useradd ", "passwd", "shadow-utils")];

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace")
}

fn read(path: impl AsRef<Path>) -> String {
    let path = repository().join(path);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("lists").map(|entry| entry.expect("an entry").path());
    let sources = entries.filter(|path| !path.ends_with("__pycache__"));
    sources.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The commands in a script that make an optimised build, each as its words after the name of the tool.
fn optimised_builds(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\\\n", " ");
    let mut builds = Vec::new();
    for line in script.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let tools = ["cargo build ", "cargo zigbuild ", "maturin build "];
        let Some((_, rest)) = tools.iter().find_map(|tool| line.split_once(tool)) else { continue };
        if ["--release", "--profile", "maturin"].iter().any(|word| line.contains(word)) {
            builds.push(rest.split([' ', ')']).map(str::to_owned).collect());
        }
    }
    builds
}

/// The crates and features of a build. Cargo merges the features of all selected packages, whatever `--bin` says.
fn crates_and_features(build: &[String]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--locked", "--offline", "--edges=normal", "--prefix=none", "--format={p} {f}"]);
    let mut words = build.iter();
    while let Some(word) = words.next() {
        match word.as_str() {
            "--workspace" | "--all-features" => cargo.arg(word),
            "-p" | "--package" | "--exclude" | "--features" | "--manifest-path" => cargo.arg(word).args(words.next()),
            _ => continue,
        };
    }
    let output = cargo.current_dir(repository()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).split([' ', ',', '\n']).map(str::to_owned).collect()
}

#[test]
fn no_shipped_program_has_a_feature_for_tests() {
    let mut builds_count = 0;
    let mut complaints = Vec::new();
    for file in files_below(&repository().join("deploy")) {
        for build in optimised_builds(&read(&file)) {
            builds_count += 1;
            let found = crates_and_features(&build);
            assert!(found.contains("tokio") && found.contains("rt-multi-thread"), "cargo has listed the features");
            let unwanted = FOR_TESTS.iter().filter(|name| found.contains(**name));
            complaints.extend(unwanted.map(|name| format!("{} builds with {name}", file.display())));
        }
    }
    assert!(complaints.is_empty(), "select the packages with -p:\n{}", complaints.join("\n"));
    assert!(builds_count >= 5, "the builds of install, package, dist, the wheel and the demo were found");
}

#[test]
fn the_packages_depend_on_the_programs_that_their_files_run() {
    let list = |path: &str, field: &str| -> Vec<String> {
        let text = read(path);
        let line = text.lines().find_map(|line| line.strip_prefix(field)).expect("the dependencies");
        line.split(", ").map(str::to_owned).collect()
    };
    let of_deb = list("deploy/debian/control", "Depends: ");
    let of_rpm = list("deploy/dist/holdfast.spec", "Requires: ");
    let folders = ["deploy/systemd", "deploy/config", "deploy/debian"];
    let packed: String = folders.iter().flat_map(|folder| files_below(&repository().join(folder))).map(read).collect();
    for (program, deb, rpm) in PROGRAMS {
        assert!(packed.contains(program), "no file runs {program}any more: remove its dependency");
        assert!(of_deb.iter().any(|name| name == deb), "{program}needs {deb} in deploy/debian/control");
        assert!(of_rpm.iter().any(|name| name == rpm), "{program}needs {rpm} in deploy/dist/holdfast.spec");
    }
}
