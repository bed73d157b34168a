//! The rules that CONTRIBUTING.md has for the pages of docs/, as far as a test can check them.

use super::links::files;
use super::read;

const UPGRADE: &str = "docs/operate/upgrade.md";
/// Each figure names the version that was measured, however old that is.
const BENCHMARKS: &str = "docs/reference/benchmarks.md";
/// The folders whose blocks tests/suites/machines/manual.sh runs, if they are fenced as `sh`.
const WITH_EXAMPLES: [&str; 3] = ["docs/start/", "docs/use/", "docs/operate/"];
const LANGUAGES: [&str; 8] = ["sh", "text", "ini", "toml", "yaml", "json", "python", "rust"];

fn pages() -> Vec<String> {
    files().into_iter().filter(|file| file.starts_with("docs/") && file.ends_with(".md")).collect()
}

/// Fails with the lines that `find` returns for these pages.
fn forbid(what: &str, pages: &[String], find: fn(&str) -> Vec<&str>) {
    let mut found = Vec::new();
    for page in pages {
        found.extend(find(&read(page)).into_iter().map(|line| format!("{page}: {line}")));
    }
    assert!(found.is_empty(), "{what}:\n{}", found.join("\n"));
}

fn lines_about_old_versions(page: &str) -> Vec<&str> {
    let is_old = |word: &str| (1..9).any(|minor| [format!("0.{minor}"), format!("0.{minor}.0")].contains(&word.into()));
    let is_about_them = |line: &&str| {
        let lower = line.to_lowercase();
        let words: Vec<_> = lower.split([' ', ',', ':', ')', '(']).map(|word| word.trim_end_matches('.')).collect();
        words.windows(2).any(|pair| match pair {
            ["feature", "level" | "levels"] => true,
            ["version" | "release" | "holdfast" | "before" | "since", number] => is_old(number),
            _ => false,
        })
    };
    page.lines().filter(is_about_them).collect()
}

/// The first lines of blocks that are indented instead of fenced, or whose language is unknown.
fn unmarked_blocks(page: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut is_fenced = false;
    let mut previous = "";
    for line in page.lines() {
        if let Some(language) = line.trim_start().strip_prefix("```") {
            if !is_fenced && !LANGUAGES.contains(&language) {
                found.push(line);
            }
            is_fenced = !is_fenced;
        } else if !is_fenced && line.starts_with("    ") && (previous.is_empty() || previous.starts_with('#')) {
            found.push(line);
        }
        previous = line;
    }
    found
}

#[test]
fn only_the_page_on_upgrades_mentions_old_versions_and_feature_levels() {
    let mut others = pages();
    others.retain(|page| page != UPGRADE && page != BENCHMARKS);
    let what = format!("these belong in {UPGRADE}");
    forbid(&what, &others, lines_about_old_versions);
    forbid(&what, &[BENCHMARKS.to_owned()], |page| {
        let mut lines = lines_about_old_versions(page);
        lines.retain(|line| !line.starts_with("| all other sections |"));
        lines
    });
}

#[test]
fn no_example_escapes_the_test_that_runs_them() {
    let mut with_examples = pages();
    with_examples.retain(|page| WITH_EXAMPLES.iter().any(|folder| page.starts_with(folder)));
    forbid(&format!("fence these blocks as one of {LANGUAGES:?}"), &with_examples, unmarked_blocks);
}

#[test]
fn the_changelog_has_two_releases() {
    assert_eq!(read("CHANGELOG.md").lines().filter(|line| line.starts_with("## ")).count(), 2);
}

#[test]
fn the_scanners_see_what_breaks_the_rules() {
    let page = "Before 0.6, no.\nIt takes 0.6 s since 0.9.\nAt feature level 8";
    assert_eq!(lines_about_old_versions(page), ["Before 0.6, no.", "At feature level 8"]);
    let page = "# A\n    ls\n```bash\nls\n```\n```sh\n\n    ls\n```\n";
    assert_eq!(unmarked_blocks(page), ["    ls", "```bash"]);
}
