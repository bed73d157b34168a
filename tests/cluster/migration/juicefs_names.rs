//! Each command and flag in the help of JuiceFS is taken or answered, and the manual says the same.

use holdfast_flags::juicefs::names::{IGNORED, SAME, look_up};
use holdfast_flags::juicefs_table::{COMMANDS, IGNORED_FLAGS, OTHER_FLAGS, Row};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};

/// Made by juicefs-flags.sh beside it.
const HELP: &str = include_str!("../../fixtures/juicefs-flags.txt");
const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/juicefs.md");
const TABLE_HEAD: &str = "| command | flags | here |\n|---|---|---|\n";

fn table_line(row: &Row) -> String {
    let flags: String = row.flags.split_whitespace().map(|flag| format!("`{}` ", flag.replace('=', " X"))).collect();
    format!("| {} | {flags}| {} |\n", row.commands.replace(' ', ", "), row.here)
}

#[test]
fn the_tables_of_the_page_are_those_of_the_program() {
    let page = std::fs::read_to_string(PAGE).expect("the page");
    let mut parts = page.split(TABLE_HEAD);
    let mut made = parts.next().unwrap_or_default().to_owned();
    for rows in [COMMANDS, OTHER_FLAGS, IGNORED_FLAGS] {
        let old = parts.next().expect("a table for these rows").split_inclusive('\n');
        made += TABLE_HEAD;
        made.extend(rows.iter().map(table_line));
        made.extend(old.skip_while(|line| line.starts_with('|')));
    }
    if std::env::var_os("HOLDFAST_WRITE_DOCS").is_some() {
        return std::fs::write(PAGE, made).expect("writes the page");
    }
    assert!(made == page, "{PAGE} differs from juicefs/table.rs: run this test with HOLDFAST_WRITE_DOCS=1");
}

/// What the program says of words that it does not know. With --help at the end, no command runs.
fn refusal(words: &[&str]) -> Option<String> {
    let output = process::command("holdfast").args(words).arg("--help").output().expect("runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    (said.contains("unexpected argument") || said.contains("unrecognized subcommand")).then_some(said)
}

#[test]
fn the_page_and_the_programs_agree_on_all_that_juicefs_has() {
    let mut wrong = Vec::new();
    for line in HELP.lines() {
        let mut flags = line.split(' ');
        let command = flags.next().expect("a command").replace('*', "mount");
        if let Some(said) = refusal(&[&command]) {
            wrong.extend(look_up(&command, "").is_none_or(|(here, _)| !said.contains(here)).then_some(said));
            continue;
        }
        for flag in flags {
            let (name, has_value) = (flag.trim_end_matches('='), flag.ends_with('='));
            let words = [Some(&*command), (command == "quota").then_some("set"), Some(name), has_value.then_some("1")];
            let said = refusal(&words.into_iter().flatten().collect::<Vec<_>>());
            let is_true = look_up(&command, name).is_some_and(|(here, drops_value)| match &said {
                Some(said) => said.contains(here) && !here.starts_with(IGNORED),
                None if here.starts_with("only with `--at`") => true,
                None => here == SAME || (here.starts_with(IGNORED) && drops_value == has_value),
            });
            wrong.extend((!is_true).then(|| format!("{command} {flag}: {said:?}")));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(refusal(&["mount", "--nonsense"]).is_some_and(|said| said.contains("see holdfast --help")));
}

#[test]
fn a_mount_line_of_juicefs_works() {
    let flags = ["--no-usage-report", "--prefetch", "2", "--enable-xattr", "--heartbeat=12s", "--read-only"];
    let mount = Mount::start_with(&shared::meta(), &flags);
    assert_eq!(
        std::fs::write(mount.path("f"), "").expect_err("the last flag counts").raw_os_error(),
        Some(libc::EROFS)
    );
}
