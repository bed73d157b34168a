//! The messages that failures.md quotes are those of the source.

use super::links::files;
use super::read;

/// Rust code in which string literals read as they are printed.
fn unescaped(code: &str) -> String {
    code.split("\\\n").map(str::trim_start).collect::<String>().replace("\\\"", "\"")
}

/// The fixed parts of the quotes in the first column of each table.
fn quoted(page: &str) -> impl Iterator<Item = &str> {
    let cells = page.lines().filter_map(|line| line.strip_prefix("| ")?.split('|').next());
    let messages = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    messages.flat_map(|message| message.split('…')).map(|part| part.trim_matches(|c| " :.,;()\"".contains(c)))
}

#[test]
fn every_quoted_message_is_in_the_source() {
    let is_product = |file: &&String| file.ends_with(".rs") && !file.contains("tests/") && !file.ends_with("_test.rs");
    let source: String = files().iter().filter(is_product).map(|file| unescaped(&read(file))).collect();
    let page = read("docs/operate/failures.md");
    assert!(quoted(&page).count() > 90, "the quotes were not found");
    let missing: Vec<_> = quoted(&page).filter(|part| !source.contains(part)).collect();
    assert!(missing.is_empty(), "failures.md quotes what no program prints: {missing:#?}");
}
