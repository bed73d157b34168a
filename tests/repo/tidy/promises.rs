//! The tables of `tests/promises` name a test function for each entry of semantics.md and of mount-options.md.

use super::{report, repository};
use std::collections::BTreeSet;

const TABLES: [&str; 4] = ["files", "volumes-and-locks", "failures", "mount-options"];

struct Row {
    entry: String,
    tests: String,
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository().join(path)).unwrap_or_default()
}

/// The cells of each row of a page's tables, except their heads.
fn cells(page: &str) -> Vec<Vec<&str>> {
    let lines: Vec<_> = page.lines().collect();
    let is_rule = |at: usize| lines.get(at).is_some_and(|line| line.starts_with("|---"));
    let rows = lines.iter().enumerate().filter(|(at, _)| !is_rule(*at) && !is_rule(at + 1));
    rows.filter_map(|(_, line)| Some(line.strip_prefix("| ")?.strip_suffix(" |")?.split(" | ").collect())).collect()
}

fn rows() -> Vec<Row> {
    let pages = TABLES.map(|name| read(&format!("tests/promises/{name}.md")));
    let row = |cells: Vec<&str>| Row { entry: cells[0].to_owned(), tests: cells[cells.len() - 1].to_owned() };
    pages.iter().flat_map(|page| cells(page)).map(row).collect()
}

/// `name`: `PATH::FUNCTION`, in Rust, Python or a shell script.
fn exists(name: &str) -> bool {
    let Some((path, function)) = name.split_once("::") else { return false };
    let text = read(path);
    let heads = [format!("fn {function}("), format!("def {function}("), format!("\n{function}() ")];
    heads.iter().any(|head| text.contains(head))
}

#[test]
fn each_promise_names_test_functions_that_exist() {
    let mut complaints = Vec::new();
    for Row { entry, tests } in rows() {
        let names: Vec<_> = tests.split('`').skip(1).step_by(2).collect();
        if names.is_empty() {
            complaints.push(format!("a promise of \"{entry}\" has no test"));
        }
        let missing = names.into_iter().filter(|name| !exists(name));
        complaints.extend(missing.map(|name| format!("a promise of \"{entry}\" names {name}, which does not exist")));
    }
    report(&complaints);
}

#[test]
fn each_entry_of_the_semantics_and_each_mount_option_has_a_promise_with_a_test() {
    let semantics = read("docs/reference/semantics.md");
    let items =
        semantics.lines().map(|line| line.trim_start_matches(|c: char| c.is_ascii_digit() || "-. ".contains(c)));
    let leads = items.zip(semantics.lines()).filter(|(item, line)| item != line && !line.starts_with(' '));
    let mut entries: Vec<_> =
        leads.filter_map(|(item, _)| Some(item.strip_prefix("**")?.split_once("**")?.0)).collect();
    let options = read("docs/reference/mount-options.md");
    entries.extend(cells(&options).into_iter().map(|cells| cells[0]));
    assert!(entries.len() > 100, "entries were found");

    let tested: BTreeSet<_> = rows().into_iter().map(|row| row.entry).collect();
    let untested = entries.into_iter().filter(|entry| !tested.contains(*entry));
    report(&Vec::from_iter(untested.map(|entry| format!("tests/promises has no row for \"{entry}\""))));
}
