//! Runs the real programs, and takes their help apart.

use crate::process;
use std::process::Command;

/// A subcommand, an argument or a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Such as `-o, --options <OPTS>`.
    pub name: String,
    pub text: String,
    /// The variable that sets a flag, too.
    pub variable: Option<String>,
}

#[derive(Debug, Default)]
pub struct Help {
    pub usage: String,
    pub commands: Vec<Entry>,
    /// Arguments first, then flags.
    pub flags: Vec<Entry>,
}

/// Both outputs of a program. It gets no settings of this machine, because the help would show their values.
pub fn output(program: &str, args: &[&str]) -> String {
    let mut command = Command::new(process::bin_dir().join(program));
    let output = command.args(args).env_clear().env("HOLDFAST_ENV_FILE", "").output().expect(program);
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

impl Help {
    pub fn of(program: &str, subcommands: &[&str]) -> Help {
        let text = output(program, &[subcommands, &["-h"]].concat());
        let mut help = Help::default();
        for paragraph in text.split("\n\n") {
            match paragraph.split_once('\n').unwrap_or((paragraph, "")) {
                ("Commands:", list) => help.commands = entries(list),
                (title, list) if title.starts_with("Commands to ") => help.commands.extend(entries(list)),
                (title, list)
                    if title == "Arguments:" || title.ends_with(':') && list.trim_start().starts_with('-') =>
                {
                    help.flags.extend(entries(list));
                }
                (usage, _) if usage.starts_with("Usage: ") => help.usage = usage["Usage: ".len()..].to_owned(),
                _ => {}
            }
        }
        assert!(!help.usage.is_empty(), "{program} {subcommands:?} printed no help: {text}");
        help
    }
}

impl Entry {
    /// The long name of a flag, without its dashes.
    pub fn long(&self) -> Option<&str> {
        self.name.split_once("--")?.1.split([' ', '[', '=']).next()
    }

    /// The text for a cell of a table, where angle brackets would be taken for HTML.
    pub fn cell(&self) -> String {
        self.text.replace('<', "&lt;")
    }

    pub fn row(&self) -> [String; 2] {
        let variable = self.variable.as_ref().map(|name| format!(" [env: `{name}`]")).unwrap_or_default();
        [format!("`{}`", self.name), self.cell() + &variable]
    }
}

/// clap puts the text of an entry behind its name, or on further lines that are indented more deeply than any name.
fn entries(list: &str) -> Vec<Entry> {
    let mut lines: Vec<String> = Vec::new();
    for line in list.lines() {
        match lines.last_mut() {
            Some(last) if line.starts_with("        ") => last.push_str(line),
            _ => lines.push(line.trim().to_owned()),
        }
    }
    let is_everywhere = |entry: &Entry| entry.name == "help" || ["-h, --help", "-V, --version"].contains(&&*entry.name);
    lines.iter().map(String::as_str).map(entry).filter(|entry| !is_everywhere(entry)).collect()
}

fn entry(line: &str) -> Entry {
    let (name, text) = line.split_once("  ").unwrap_or((line, ""));
    let variable = text.split_once("[env: ").and_then(|(_, rest)| rest.split_once("=]")).map(|(name, _)| name);
    let text = variable.map_or_else(|| text.to_owned(), |name| text.replace(&format!("[env: {name}=]"), ""));
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    Entry { name: name.to_owned(), text, variable: variable.map(str::to_owned) }
}
