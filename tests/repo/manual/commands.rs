//! The references of commands, mount options and configuration, and the man pages: all come from the programs.

use super::{check_generated, read, table};
use holdfast_tests::help::{Entry, Help, output};
use holdfast_tests::process;
use std::collections::BTreeSet;
use std::fs;

/// Flags of nearly every command. The page lists them once.
fn is_shared(flag: &Entry) -> bool {
    flag.name == "[META]" || flag.long().is_some_and(|name| name.starts_with("tls-"))
}

/// The section of a command, and those of its subcommands.
fn sections(words: &[&str], about: &str) -> String {
    let help = Help::of("holdfast", words);
    if !help.commands.is_empty() {
        let below = |command: &Entry| sections(&[words, &[command.name.as_str()]].concat(), &command.text);
        return help.commands.iter().map(below).collect();
    }
    let name = words.join(" ");
    let arguments = help.usage.find(['[', '<']).map_or("", |at| &help.usage[at..]);
    let usage = match help.usage.split_once(&format!("holdfast {name}")) {
        Some((_, rest)) => rest.trim(),
        None => arguments,
    };
    let rows: Vec<_> = help.flags.iter().filter(|flag| !is_shared(flag)).map(Entry::row).collect();
    let flags = match words {
        ["mount"] => "See [mount options](mount-options.md).\n\n".to_owned(),
        ["webdav"] => "The flags are those of [holdfast gateway](#holdfast-gateway).\n\n".to_owned(),
        _ if rows.is_empty() => String::new(),
        _ => table(["argument", "meaning"], rows) + "\n",
    };
    let about = about.trim_end_matches('.');
    format!("## holdfast {name}\n    # {about}\n    {}\n\n{flags}", format!("holdfast {name} {usage}").trim_end())
}

#[test]
fn the_reference_has_every_command_with_its_flags() {
    let status = Help::of("holdfast", &["status"]);
    let shared = table(["argument", "meaning"], status.flags.iter().filter(|flag| is_shared(flag)).map(Entry::row));
    let sections = sections(&[], "");
    assert!(sections.contains("## holdfast cluster status\n") && sections.contains("`--multi-buckets`"));
    check_generated("commands.md", &format!("{shared}\n{}\n", sections.trim_end()));
}

#[test]
fn the_reference_has_every_flag_and_option_of_a_mount() {
    let flags = Help::of("holdfast", &["mount"]).flags;
    check_generated("mount-options.md", &table(["flag", "meaning"], flags.iter().map(Entry::row)));

    let refusal = output("holdfast", &["mount", "/nowhere", "-o", "no-such-option"]);
    let (_, known) = refusal.split_once("known are ").unwrap_or_else(|| panic!("no list of options: {refusal}"));
    let page = read("docs/reference/mount-options.md");
    for option in known.trim().split(", ") {
        let name = option.trim_start_matches("[no]").trim_start_matches("[no_]").split('=').next().unwrap_or(option);
        assert!(page.contains(&format!("`{name}")) || page.contains(&format!("--{name}")), "the page lacks {option}");
    }
}

/// The keys of a table of metad.toml. metad names them when it meets an unknown one.
fn keys_of(section: &str) -> BTreeSet<String> {
    let path = process::scratch_dir("keys").join("metad.toml");
    fs::write(&path, format!("{section}\nunknown = 1\n")).expect("writes");
    let refusal = output("metad", &["--config", &path.to_string_lossy()]);
    let (_, keys) = refusal.split_once("expected").unwrap_or_else(|| panic!("no list of keys: {refusal}"));
    keys.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn the_reference_has_every_setting_of_a_node() {
    let (keys, of_tls, flags) = (keys_of(""), keys_of("[tls]"), Help::of("metad", &[]).flags);
    let row = |flag: &Entry| {
        let name = flag.long().unwrap_or_default();
        let key = match name.strip_prefix("tls-") {
            Some(key) if of_tls.contains(key) => format!("`tls.{key}`"),
            _ if keys.contains(name) => format!("`{name}`"),
            _ => String::new(),
        };
        let variable = flag.variable.as_ref().map(|name| format!("`{name}`")).unwrap_or_default();
        [format!("`--{name}`"), key, variable, flag.cell()]
    };
    check_generated("configuration.md", &table(["flag", "metad.toml", "variable", "meaning"], flags.iter().map(row)));

    let page = read("docs/reference/configuration.md");
    for key in keys.iter().chain(&of_tls).chain(&keys_of("[raft]")) {
        let is_there =
            [format!("`{key}`"), format!(".{key}`"), format!("`{key}.")].iter().any(|way| page.contains(way));
        assert!(is_there, "the page lacks the key {key}");
    }
}

#[test]
fn the_man_pages_of_the_gateways_list_their_flags() {
    let dir = process::scratch_dir("man");
    assert_eq!(output("holdfast-gateway", &["--manual", &dir.to_string_lossy()]), "");
    for command in ["gateway", "webdav"] {
        let page = fs::read_to_string(dir.join(format!("man/holdfast-{command}.1"))).expect("a man page");
        for flag in Help::of("holdfast", &[command]).flags.iter().filter_map(Entry::long) {
            assert!(page.replace("\\-", "-").contains(&format!("--{flag}")), "holdfast-{command}.1 lacks --{flag}");
        }
    }
}
