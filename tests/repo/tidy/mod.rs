//! Tidy: the shape of the code that ARCHITECTURE.md and CONTRIBUTING.md ask for. Reads the sources as text, and runs
//! nothing.

mod circles;
mod code;
mod promises;

use std::path::{Path, PathBuf};

const FILE_LINES_MAX: usize = 500;
/// A longer file has a line in its header that begins like this, and says why it is not split.
const LONG_BECAUSE: &str = "//! Long, because ";

/// (crate's source folder, module, modules it may not name). These are the layers of ARCHITECTURE.md.
const ARROWS: &[(&str, &str, &[&str])] = &[
    ("client/blocks/src", "object", &["bucket", "cache", "staging", "store", "read", "keys"]),
    ("client/blocks/src", "codec", &["bucket", "cache", "staging", "store", "read"]),
    ("client/blocks/src", "bucket", &["cache", "staging", "store", "read"]),
    ("client/blocks/src", "cache", &["bucket", "staging", "store", "read"]),
    ("client/blocks/src", "staging", &["store", "read"]),
    ("client/src", "cli", &["released", "object", "cache", "data", "meta", "vfs", "fuse", "error", "config", "tree"]),
    ("rules/src", "store", &["apply", "query"]),
    ("rules/src", "apply", &["query"]),
    ("metad/src", "store", &["raft", "rpc", "background", "server", "config", "clock"]),
    ("metad/src", "raft", &["rpc", "background", "server"]),
    ("metad/src", "rpc", &["background", "server"]),
    ("jepsen/src", "history", JEPSEN_RUNS),
    ("jepsen/src", "model", JEPSEN_RUNS),
    ("jepsen/src", "checker", JEPSEN_RUNS),
    ("jepsen/src", "report", JEPSEN_RUNS),
];

/// What runs a test; whoever judges it knows the history alone.
const JEPSEN_RUNS: &[&str] = &["cluster", "world", "run", "nemesis", "workload", "cli"];

/// (name of a crate, the only place that may name it, by path prefix).
const ONLY_IN: &[(&str, &str)] = &[
    ("sled", "metad/src/store/sled_image.rs"),
    ("openraft", "metad/src/raft"),
    ("raft_log", "metad/src/raft"),
    ("fuser", "client/fuse"),
    ("object_store", "client/blocks/src/object"),
    ("metad", "tests"),
    ("holdfast", "tests"),
];

/// What a pure file may not contain.
const IMPURE: &[&str] = &[
    ".await",
    "async fn",
    "tokio::spawn",
    "tokio::time",
    "std::fs",
    "std::net",
    "std::thread",
    "SystemTime",
    "Instant::now",
    "rand::",
    "tonic::",
    "sled::",
];

/// What the state machine and its queries may not contain either: an order that differs from node to node.
const UNORDERED: &[&str] = &["HashMap", "HashSet", "tokio"];

struct Source {
    /// Relative to the repository.
    path: String,
    text: String,
}

impl Source {
    /// Lines with their numbers, without comments and without the items that have `#[cfg(test)]`.
    fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        code::lines(&self.text)
    }

    /// Compiled for tests only: a `_test.rs`, a helper whose name begins with `test_`, or a folder of tests.
    fn is_test(&self) -> bool {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        let is_among_tests = ["/tests/", "_judge/"].iter().any(|folder| self.path.contains(folder));
        name.ends_with("_test.rs") || name.starts_with("test_") || is_among_tests
    }

    /// The `//!` block at the top.
    fn header(&self) -> String {
        self.text.lines().take_while(|line| line.starts_with("//!")).collect::<Vec<_>>().join("\n")
    }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}

fn sources() -> Vec<Source> {
    let root = repository();
    let mut found = Vec::new();
    for folder in ["proto", "daemon", "rules", "metad", "client", "gateway", "tests", "jepsen"] {
        gather(&root, &root.join(folder), &mut found);
    }
    assert!(found.len() > 40, "the sources were not found");
    found
}

fn gather(root: &Path, dir: &Path, found: &mut Vec<Source>) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for path in entries.filter_map(|entry| entry.ok().map(|entry| entry.path())) {
        if path.is_dir() && !path.ends_with("target") {
            gather(root, &path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).expect("source file");
            let path = path.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
            found.push(Source { path, text });
        }
    }
}

fn report(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} complaints:\n{}", complaints.len(), complaints.join("\n"));
}

/// Whether `word` stands in `line` as a path's first segment (`word::`), or as what `use` names.
fn names(line: &str, word: &str) -> bool {
    line.match_indices(word).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = &line[at + word.len()..];
        let is_whole =
            before.is_none_or(|c| !c.is_alphanumeric() && c != '_' && c != ':' && c != '.' && c != '"' && c != '/');
        is_whole && (after.starts_with("::") || (line.trim_start().starts_with("use ") && after.starts_with(';')))
    })
}

/// The first segments that a line names below `crate::`, also in `crate::{a, b::c}` on one line.
fn crate_modules(line: &str) -> Vec<String> {
    let word = |text: &str| text.chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect::<String>();
    let mut modules = Vec::new();
    for (at, found) in line.match_indices("crate::") {
        let rest = &line[at + found.len()..];
        let Some(group) = rest.strip_prefix('{') else {
            modules.push(word(rest));
            continue;
        };
        let mut depth = 0;
        let mut start = true;
        for (index, c) in group.char_indices() {
            if depth == 0 && start && c.is_alphabetic() {
                modules.push(word(&group[index..]));
                start = false;
            }
            match c {
                '{' => depth += 1,
                '}' if depth == 0 => break,
                '}' => depth -= 1,
                ',' if depth == 0 => start = true,
                _ => {}
            }
        }
    }
    modules
}

#[test]
fn every_file_says_what_lives_in_it() {
    let silent =
        |source: &Source| (!source.text.starts_with("//!")).then(|| format!("{} does not start with //!", source.path));
    report(&sources().iter().filter_map(silent).collect::<Vec<_>>());
}

/// A node that the harness starts would inherit the mapping. Its exec(2) then waits for the mount, and the mount for
/// that node.
#[test]
fn jepsen_maps_files_only_in_child_processes() {
    let maps = |source: &Source| source.code().any(|(_, line)| line.contains("mmap(") || names(line, "Mapping"));
    let found = sources().into_iter().filter(|source| source.path.starts_with("jepsen/") && maps(source));
    let mut found: Vec<_> = found.map(|source| source.path).collect();
    found.sort();
    assert_eq!(found, ["jepsen/src/workload/mapped/worker.rs", "jepsen/src/workload/ways.rs"]);
}

#[test]
fn no_file_is_longer_than_500_lines_without_a_reason() {
    let long = |source: &Source| {
        let count = source.text.lines().count();
        match (count > FILE_LINES_MAX, source.header().contains(LONG_BECAUSE)) {
            (true, false) => {
                Some(format!("{}: {count} lines: split it by job, or add `{LONG_BECAUSE}...`", source.path))
            }
            (false, true) => Some(format!("{}: {count} lines need no reason", source.path)),
            _ => None,
        }
    };
    report(&sources().iter().filter_map(long).collect::<Vec<_>>());
}

#[test]
fn calls_go_forward_only() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let Some((_, _, forbidden)) = ARROWS.iter().find(|(root, module, _)| {
            source.path.starts_with(&format!("{root}/{module}/")) || source.path == format!("{root}/{module}.rs")
        }) else {
            continue;
        };
        for (number, line) in source.code() {
            for module in crate_modules(line).iter().filter(|module| forbidden.contains(&module.as_str())) {
                complaints.push(format!("{}:{number}: names crate::{module}", source.path));
            }
        }
    }
    report(&complaints);
}

#[test]
fn each_foreign_crate_is_named_in_one_place() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| source.path != "tests/repo/tidy/mod.rs") {
        for (name, place) in ONLY_IN.iter().filter(|(_, place)| !source.path.starts_with(place)) {
            // A crate's own binary, tests and examples name its library.
            let own = if *name == "holdfast" { "client" } else { "metad" };
            let is_own = ["src/main.rs", "tests/", "examples/"];
            // The fault injection drives both, like the tests.
            if matches!(*name, "metad" | "holdfast") && source.path.starts_with("jepsen/") {
                continue;
            }
            if matches!(*name, "metad" | "holdfast")
                && is_own.iter().any(|part| source.path.starts_with(&format!("{own}/{part}")))
            {
                continue;
            }
            // The gateway is a client of its own.
            if *name == "holdfast" && source.path.starts_with("gateway/") {
                continue;
            }
            // A client of the gateway that others have written.
            if source.path == "tests/cluster/gateways/s3.rs" && *name == "object_store" {
                continue;
            }
            // openraft's own storage suite runs on our stores.
            if source.path == "metad/tests/openraft_suite.rs" && *name == "openraft" {
                continue;
            }
            // A disk that tears is a filesystem of the harness's own.
            if source.path == "tests/src/torn_disk.rs" && *name == "fuser" {
                continue;
            }
            for (number, line) in source.code().filter(|(_, line)| names(line, name)) {
                complaints.push(format!("{}:{number}: {name} belongs to {place}: {}", source.path, line.trim()));
            }
        }
    }
    report(&complaints);
}

#[test]
fn only_one_module_of_a_mount_reads_the_files_of_other_processes() {
    let mut complaints = Vec::new();
    let is_of_mount =
        |path: &str| ["client/vfs/", "client/fuse/", "client/mount/"].iter().any(|dir| path.starts_with(dir));
    for source in sources().iter().filter(|it| is_of_mount(&it.path) && !it.path.starts_with("client/vfs/src/process/"))
    {
        for (number, _) in source.code().filter(|(_, line)| line.contains("/proc/{") || line.contains("/proc/1/")) {
            complaints.push(format!("{}:{number}: this belongs to client/vfs/src/process", source.path));
        }
    }
    report(&complaints);
}

/// Whoever has a `Vfs` can reach all state. Its parts get only the parts that they need.
#[test]
fn no_part_of_the_filesystem_knows_the_whole() {
    const ABOVE_THE_PARTS: [&str; 5] = ["lib.rs", "ops/", "hand_over.rs", "pushes.rs", "test_meta.rs"];
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let Some(file) = source.path.strip_prefix("client/vfs/src/") else { continue };
        if ABOVE_THE_PARTS.iter().any(|place| file.starts_with(place)) {
            continue;
        }
        let names_vfs = |line: &str| line.split(|c: char| !c.is_alphanumeric()).any(|word| word == "Vfs");
        for (number, _) in source.code().filter(|(_, line)| names_vfs(line)) {
            complaints.push(format!("{}:{number}: a part must not name Vfs", source.path));
        }
    }
    report(&complaints);
}

#[test]
fn the_owners_of_unsaved_data_have_no_public_field() {
    let owners = [
        ("client/vfs/src/lib.rs", "struct Vfs "),
        ("client/data/src/lib.rs", "struct Data "),
        ("client/data/src/file_state/mod.rs", "struct FileState "),
    ];
    let mut complaints = Vec::new();
    for (path, head) in owners {
        let sources = sources();
        let source = sources.iter().find(|source| source.path == path).expect(path);
        let item = source.code().skip_while(|(_, line)| !line.contains(head));
        let fields: Vec<_> = item.skip(1).take_while(|(_, line)| *line != "}").collect();
        assert!(!fields.is_empty(), "{path} has no {head}");
        let public = fields.iter().filter(|(_, line)| line.trim_start().starts_with("pub"));
        complaints.extend(public.map(|(number, _)| format!("{path}:{number}: offer a method in place of this field")));
    }
    report(&complaints);
}

/// Each crate that names a generic type compiles it again.
#[test]
fn no_code_is_generic_over_the_cluster() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        if !source.path.starts_with("client/") && !source.path.starts_with("gateway/") {
            continue;
        }
        let is_conversion = |line: &str| line.contains("for Meta {");
        let is_generic = |line: &str| line.contains(": MetaApi") || line.contains(": &impl MetaApi");
        for (number, _) in source.code().filter(|(_, line)| is_generic(line) && !is_conversion(line)) {
            complaints.push(format!("{}:{number}: take a `Meta` in place of this type parameter", source.path));
        }
    }
    report(&complaints);
}

#[test]
fn the_work_of_commands_neither_reads_arguments_nor_prints() {
    let mut complaints = Vec::new();
    let dirs = ["client/admin/", "client/bench/", "client/trees/"];
    let is_work = |source: &&Source| dirs.iter().any(|dir| source.path.starts_with(dir));
    for source in sources().iter().filter(is_work) {
        for (number, line) in source.code() {
            let words = ["clap::", "indicatif::", "print!", "println!", "io::stdout", "io::stderr"];
            if let Some(word) = words.iter().find(|word| line.contains(*word)) {
                complaints.push(format!("{}:{number}: {word} belongs to client/src/cli", source.path));
            }
        }
    }
    report(&complaints);
}

/// `Path::display` passes line breaks and the escapes of terminals on. An installation refuses such directories.
#[test]
fn commands_and_mounts_print_paths_through_printable() {
    let dirs = [
        "client/src/",
        "client/admin/",
        "client/bench/",
        "client/flags/",
        "client/fuse/",
        "client/mount/",
        "client/trees/",
    ];
    let mut sources = sources();
    sources.retain(|source| dirs.iter().any(|dir| source.path.starts_with(dir)));
    sources.retain(|source| !source.is_test() && !source.path.starts_with("client/admin/src/installation/"));
    let mut complaints = Vec::new();
    for source in &sources {
        for (number, _) in source.code().filter(|(_, line)| line.contains(".display()")) {
            complaints.push(format!("{}:{number}: print a path with `printable()`", source.path));
        }
    }
    report(&complaints);
}

/// A fork copies a generator in the process. Only pauses may come from one.
#[test]
fn identities_salts_and_keys_come_from_the_kernel() {
    const PAUSES: [&str; 3] = [
        "client/blocks/src/object/policy/backoff.rs",
        "client/meta/src/connection/",
        "metad/src/raft/node/election.rs",
    ];
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        if PAUSES.iter().chain(&["tests/", "jepsen/"]).any(|place| source.path.starts_with(place)) {
            continue;
        }
        let draws = source.code().filter(|(_, line)| line.contains("rand::"));
        complaints
            .extend(draws.map(|(number, _)| format!("{}:{number}: use holdfast_daemon::process::random", source.path)));
    }
    report(&complaints);
}

#[test]
fn pure_files_know_no_clock_no_files_and_no_hash_order() {
    let mut complaints = Vec::new();
    let mut count = 0;
    for source in sources().iter().filter(|source| !source.is_test()) {
        let is_in = |places: &[&str]| places.iter().any(|place| source.path.starts_with(place));
        let by_place = is_in(&["rules/src/apply/", "rules/src/query/"]);
        let judges = is_in(&["jepsen/src/history/", "jepsen/src/model/", "jepsen/src/checker/", "jepsen/src/report/"]);
        let header = source.header();
        if !by_place && !judges && !header.contains("Pure:") {
            continue;
        }
        count += 1;
        for (number, line) in source.code() {
            let replicated = UNORDERED.iter().filter(|_| by_place);
            for token in IMPURE.iter().chain(replicated).filter(|token| line.contains(**token)) {
                complaints.push(format!("{}:{number}: {token} in a pure file", source.path));
            }
        }
    }
    report(&complaints);
    assert!(count >= 3, "pure files were found");
}

/// Source files and pages of the repository, but not of other projects.
fn texts(root: &Path) -> Vec<PathBuf> {
    let mut git = std::process::Command::new("git");
    let output = git.args(["ls-files", "*.rs", "*.md", "*.proto"]).current_dir(root).output().expect("git");
    let names = String::from_utf8(output.stdout).expect("names of files");
    names.lines().filter(|name| !name.starts_with("vendor/")).map(|name| root.join(name)).collect()
}

/// Whether an editor may break the line: comments and paragraphs, but no code, tables or links.
fn is_prose(path: &Path, line: &str) -> bool {
    let text = line.trim_start();
    let is_page = path.extension().is_some_and(|extension| extension == "md");
    // The marks of the manual's examples are commands.
    let is_code = line.starts_with("    ") || text.starts_with("<!--");
    let is_text = if is_page { !is_code && !text.starts_with('|') } else { text.starts_with("//") };
    is_text && !text.contains("](") && !text.contains("://")
}

#[test]
fn lines_of_prose_end_at_120_columns() {
    let mut complaints = Vec::new();
    for path in texts(&repository()) {
        let Ok(text) = std::fs::read_to_string(&path) else { continue };
        for (number, line) in text.lines().enumerate().filter(|(_, line)| is_prose(&path, line)) {
            if line.chars().count() > 120 {
                complaints.push(format!("{}:{}: {} columns", path.display(), number + 1, line.chars().count()));
            }
        }
    }
    report(&complaints);
}

#[test]
fn no_test_is_switched_off() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| source.path != "tests/repo/tidy/mod.rs") {
        for (number, line) in source.text.lines().enumerate() {
            let line = line.trim_start();
            if ["#[ignore", "#[should_panic"].iter().any(|attribute| line.starts_with(attribute)) {
                complaints.push(format!("{}:{}: {line}", source.path, number + 1));
            }
        }
    }
    report(&complaints);
}

#[test]
fn the_scanners_see_what_they_look_for() {
    assert!(names("use sled;", "sled") && names("let x = sled::open();", "sled"));
    assert!(!names("let sled_image = 1;", "sled") && !names("mod::sled::x", "sled") && !names("\"sled::x\"", "sled"));
    assert_eq!(crate_modules("use crate::{vfs::Vfs, meta::{A, B}, data};"), ["vfs", "meta", "data"]);
    assert_eq!(crate_modules("let x = crate::fuse::y(crate::cli::z);"), ["fuse", "cli"]);
}

#[test]
fn every_folder_of_tests_is_a_target_and_every_name_in_the_queue_is_a_test() {
    let read = |path: &str| std::fs::read_to_string(repository().join(path)).expect(path);
    let manifest = read("tests/Cargo.toml");
    let queue = read(".config/nextest.toml");
    let sources = sources();

    let files = sources.iter().filter_map(|source| source.path.strip_prefix("tests/"));
    let forgotten = files.filter(|path| path.ends_with("/main.rs") && !manifest.contains(&format!("\"{path}\"")));
    let mut complaints: Vec<_> = forgotten.map(|path| format!("tests/Cargo.toml has no target for {path}")).collect();

    let is_test = |name: &str| sources.iter().any(|source| source.text.contains(&format!("fn {name}()")));
    let names = queue.split("test(=").skip(1).filter_map(|rest| rest.split(')').next());
    let unknown = names.filter(|name| !name.rsplit(':').next().is_some_and(is_test));
    complaints.extend(unknown.map(|name| format!(".config/nextest.toml: there is no test {name}")));
    report(&complaints);
}

/// Programs have `test = false`, and libraries `doctest = false`, because an empty target still takes seconds to build.
#[test]
fn no_test_is_in_a_target_that_is_switched_off() {
    let mut complaints = Vec::new();
    for source in sources() {
        if source.path.ends_with("/src/main.rs") && source.text.contains("#[test]") {
            complaints.push(format!("{}: move its tests into the library", source.path));
        }
        let fences = source.text.lines().map(str::trim).filter(|line| line.starts_with("//") && line.contains(" ```"));
        let has_doctest = fences.step_by(2).any(|opening| !opening.ends_with("text"));
        if has_doctest && !source.path.starts_with("client/volume/") {
            complaints.push(format!("{}: only holdfast-volume runs its doctests", source.path));
        }
    }
    report(&complaints);
}
