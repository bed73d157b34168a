//! Checks the manual in docs/: its generated tables equal the code, and no link is dead. With HOLDFAST_WRITE_DOCS=1
//! (`make manual`), the tests write the tables instead of comparing them.

mod commands;
mod limits;
mod links;
mod messages;
mod metrics;
mod rules;

use std::fs;
use std::path::{Path, PathBuf};

const BEGIN: &str = "<!-- generated -->\n";
const END: &str = "<!-- end -->\n";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}

/// The text of a file of the repository.
fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A table in Markdown.
fn table<const N: usize>(head: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: [String; N]| format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "));
    line(head.map(str::to_owned)) + &"|---".repeat(N) + "|\n" + &rows.into_iter().map(line).collect::<String>()
}

/// Demands that `text` is between the marks of a page in docs/reference, or writes it there.
fn check_generated(name: &str, text: &str) {
    let path = format!("docs/reference/{name}");
    let page = read(&path);
    let (before, rest) = page.split_once(BEGIN).expect("the mark before the generated part");
    let (found, after) = rest.split_once(END).expect("the mark after the generated part");
    let text = format!("\n{text}\n");
    if std::env::var_os("HOLDFAST_WRITE_DOCS").is_some() {
        fs::write(repository().join(&path), [before, BEGIN, &text, END, after].concat()).expect("writes the page");
    } else {
        let difference = text.lines().zip(found.lines()).find(|(code, page)| code != page);
        assert!(found == text, "{path} is stale: run `make manual`. (code, page): {difference:?}");
    }
}
