//! The references of commands, mount options and configuration, and the man pages: all come from the programs.

use super::{check_generated, read, table};
use holdfast_tests::help::{Entry, Help, output};
use holdfast_tests::process;
use std::collections::BTreeSet;
use std::fs;

const HEAD: [&str; 2] = ["argument", "meaning"];
/// The sections of flags that several commands have, with the names of those flags.
const SHARED: [(&str, &str); 6] = [
    ("Cluster flags", "tls-ca tls-cert tls-key"),
    ("Script flags", "json if-exists yes"),
    (
        "Store flags",
        "bucket storage region option credentials-file access-key-env secret-key-env machine-credentials no-sync \
         ignore-lifecycle-rules",
    ),
    ("Backup flags", "key backup-key uuid of-cluster trust-sources at"),
    ("Certificate flags", "dir days"),
    ("Kubernetes flags", "kube-api kube-token kube-ca kubelet-dir ready-file"),
];

/// A command without subcommands.
struct Leaf {
    name: String,
    about: String,
    help: Help,
}

fn leaves(words: &[&str], about: &str) -> Vec<Leaf> {
    let help = Help::of("holdfast", words);
    if help.commands.is_empty() {
        return vec![Leaf { name: words.join(" "), about: about.trim_end_matches('.').to_owned(), help }];
    }
    help.commands
        .iter()
        .flat_map(|command| leaves(&[words, &[command.name.as_str()]].concat(), &command.text))
        .collect()
}

/// Flags that are described in one place, to which their commands link.
struct Shared {
    title: &'static str,
    link: String,
    flags: Vec<Entry>,
}

/// For each name, the description that most commands have. A command with another one keeps its own row.
fn shared(title: &'static str, names: &str, leaves: &[Leaf]) -> Shared {
    let all: Vec<_> = leaves.iter().flat_map(|leaf| &leaf.help.flags).collect();
    let most_common = |name| {
        let named = all.iter().filter(|flag| flag.long() == Some(name));
        let flag = named.max_by_key(|flag| all.iter().filter(|other| other == flag).count());
        Entry::clone(flag.unwrap_or_else(|| panic!("no command has --{name}")))
    };
    let link = format!("#{}", title.to_lowercase().replace(' ', "-"));
    Shared { title, link, flags: names.split(' ').map(most_common).collect() }
}

fn section(Leaf { name, about, help }: &Leaf, groups: &[Shared]) -> String {
    let arguments = help.usage.find(['[', '<']).map_or("", |at| &help.usage[at..]);
    let usage = help.usage.split_once(&format!("holdfast {name}")).map_or(arguments, |(_, rest)| rest.trim());
    let synopsis = format!("holdfast {name} {usage}");
    let head = format!("## holdfast {name}\n{about}.\n\n```text\n{}\n```\n\n", synopsis.trim_end());
    match name.as_str() {
        "mount" => return head + "See [mount options](mount-options.md).\n\n",
        "webdav" => return head + "The flags are those of [holdfast gateway](#holdfast-gateway).\n\n",
        _ => {}
    }

    let mut own: Vec<_> = help.flags.iter().filter(|flag| flag.name != "[META]").collect();
    let mut links = String::new();
    for Shared { title, link, flags } in groups {
        let names: Vec<_> = own.extract_if(.., |flag| flags.contains(flag)).filter_map(Entry::long).collect();
        if names.len() == flags.len() {
            links += &format!("- [{title}]({link})\n");
        } else if !names.is_empty() {
            links += &format!("- [{title}]({link}): `--{}`\n", names.join("`, `--"));
        }
    }
    let rows = if own.is_empty() { String::new() } else { table(HEAD, own.into_iter().map(Entry::row)) };
    [rows, links].iter().filter(|part| !part.is_empty()).fold(head, |page, part| page + part + "\n")
}

#[test]
fn the_reference_has_every_command_with_its_flags() {
    let leaves = leaves(&[], "");
    let mut groups = Vec::from(SHARED.map(|(title, names)| shared(title, names, &leaves)));
    let describe =
        |group: &Shared| format!("## {}\n\n{}\n", group.title, table(HEAD, group.flags.iter().map(Entry::row)));
    let shared: String = groups.iter().map(describe).collect();
    let flags = Help::of("holdfast", &["mount"]).flags;
    groups.push(Shared { title: "Mount options", link: "mount-options.md".to_owned(), flags });

    let sections: String = leaves.iter().map(|leaf| section(leaf, &groups)).collect();
    assert!(sections.contains("## holdfast cluster status\n") && sections.contains("`--multi-buckets`"));
    check_generated("commands.md", &format!("{sections}{}\n", shared.trim_end()));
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
