//! Links between pages, and the pages that comments, messages and units name: each must exist, with its heading.

use super::{read, repository};
use std::path::Path;
use std::process::Command;

/// Where the package installs docs/.
const INSTALLED: &str = "/usr/share/doc/holdfast/";
/// Files of other projects, and these tests, which name dead pages on purpose.
const SKIPPED: [&str; 5] = ["vendor/chunked-wal", "vendor/csi/", "vendor/fuser", "vendor/sled", "tests/repo/manual/"];

pub fn files() -> Vec<String> {
    let output = Command::new("git").arg("ls-files").current_dir(repository()).output().expect("git");
    let names = String::from_utf8(output.stdout).expect("names of files");
    let ours = names.lines().filter(|name| !SKIPPED.iter().any(|folder| name.starts_with(folder)));
    let files: Vec<_> = ours.map(str::to_owned).collect();
    assert!(files.len() > 100, "the files were not found");
    files
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}

/// Whether `PATH` or `PATH#ANCHOR` exists, seen from a directory of the repository.
fn exists(dir: &Path, target: &str) -> bool {
    let (path, wanted) = target.split_once('#').map_or((target, None), |(path, anchor)| (path, Some(anchor)));
    let path = repository().join(dir).join(path);
    let Some(wanted) = wanted else { return path.exists() };
    let page = std::fs::read_to_string(path).unwrap_or_default();
    page.lines().filter(|line| line.starts_with('#')).any(|line| anchor(line.trim_start_matches('#')) == wanted)
}

/// Targets of the links of a page, without those to other sites.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let targets = page.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    targets.filter(|target| !target.contains("://"))
}

/// Words of any text that name a page: with a folder, or in capitals as README.md.
fn named_pages(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c));
    let is_page = |word: &&str| {
        let path = word.split('#').next().unwrap_or_default();
        let is_capitals = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_uppercase());
        path.strip_suffix(".md")
            .is_some_and(|name| name.contains("docs/") || name.rsplit('/').next().is_some_and(is_capitals))
    };
    words.map(|word| word.trim_end_matches('.')).filter(is_page)
}

fn dir_of(file: &str) -> &Path {
    Path::new(file).parent().expect("a directory")
}

#[test]
fn no_link_of_a_page_is_dead() {
    let mut dead = Vec::new();
    for file in files().iter().filter(|file| file.ends_with(".md")) {
        let name = file.rsplit('/').next().unwrap_or_default();
        for link in links(&read(file)) {
            let target = if link.starts_with('#') { format!("{name}{link}") } else { link.to_owned() };
            if !exists(dir_of(file), &target) {
                dead.push(format!("{file}: {link}"));
            }
        }
    }
    assert!(dead.is_empty(), "dead links:\n{}", dead.join("\n"));
}

#[test]
fn every_page_that_code_or_configuration_names_exists() {
    let mut dead = Vec::new();
    for file in files().iter().filter(|file| !file.ends_with(".md")) {
        let Ok(text) = std::fs::read_to_string(repository().join(file)) else { continue };
        for page in named_pages(&text) {
            // Scripts put a variable before the path.
            let path = page.rsplit(INSTALLED).next().unwrap_or(page).trim_start_matches("root/");
            if !dir_of(file).ancestors().any(|dir| exists(dir, path.trim_start_matches('/'))) {
                dead.push(format!("{file}: {page}"));
            }
        }
    }
    assert!(dead.is_empty(), "no such pages:\n{}", dead.join("\n"));
}

#[test]
fn every_source_file_that_a_page_names_exists() {
    let files = files();
    let is_source = |word: &&str| word.ends_with(".rs") && !word.contains([' ', '*', '{', '<']) && *word != ".rs";
    let is_known = |name: &str| files.iter().any(|file| Path::new(file).ends_with(name));
    for file in files.iter().filter(|file| file.starts_with("docs/") && file.ends_with(".md")) {
        for name in read(file).split('`').filter(is_source) {
            assert!(is_known(name) || repository().join(name).exists(), "{file} names {name}");
        }
    }
}

#[test]
fn the_summary_links_to_every_page() {
    let index = read("docs/SUMMARY.md");
    let files = files();
    let pages = files.iter().filter_map(|file| file.strip_prefix("docs/")).filter(|page| page.ends_with(".md"));
    let missing: Vec<_> = pages.filter(|page| *page != "SUMMARY.md" && !links(&index).any(|to| to == *page)).collect();
    assert!(missing.is_empty(), "docs/SUMMARY.md lacks {missing:?}");
}

#[test]
fn the_scanners_see_dead_links() {
    assert_eq!(anchor(" 1. Yesterday's `file`, by S3"), "1-yesterdays-file-by-s3");
    assert_eq!(links("[a](b.md#c), [d](https://e) ![f](g.png)").collect::<Vec<_>>(), ["b.md#c", "g.png"]);
    let text = "see docs/a.md#b. Or (deploy/GONE.md), but not notes.md";
    assert_eq!(named_pages(text).collect::<Vec<_>>(), ["docs/a.md#b", "deploy/GONE.md"]);
    let docs = Path::new("docs");
    assert!(exists(docs, "README.md#common-questions") && !exists(docs, "README.md#gone") && !exists(docs, "gone.md"));
}
