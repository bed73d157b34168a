//! Pure: what ends a finding. Once its advice is followed, the commands of a remedy do that as they are printed.

use crate::text::printable::is_obeyed;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Arguments of `holdfast`, for an administrator of the cluster.
    Admin(String),
    /// A line for root's shell on a node.
    OnNode(String),
    /// A line for a shell on the machine that has the finding.
    Local(String),
}

impl Command {
    pub fn line(&self) -> String {
        match self {
            Command::Admin(arguments) => format!("holdfast {arguments}"),
            Command::OnNode(line) | Command::Local(line) => line.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remedy {
    /// What a person must do or make sure before the commands.
    pub advice: String,
    pub commands: Vec<Command>,
}

impl Remedy {
    pub fn after(advice: impl Into<String>, command: Command) -> Remedy {
        Remedy { advice: advice.into(), commands: vec![command] }
    }

    fn needs_node(&self) -> bool {
        self.commands.iter().any(|command| matches!(command, Command::OnNode(_)))
    }

    /// All commands as one line for a shell, unless they belong on another machine.
    pub fn command(&self) -> Option<String> {
        self.line().filter(|_| !self.needs_node())
    }

    fn line(&self) -> Option<String> {
        self.commands.iter().map(Command::line).reduce(|all, next| format!("{all} && {next}"))
    }

    pub fn text(&self) -> String {
        match self.line() {
            None => self.advice.clone(),
            Some(command) if self.needs_node() => format!("on a node, run `{command}`"),
            Some(command) if self.advice.is_empty() => format!("run `{command}`"),
            Some(command) => format!("{}, and then run `{command}`", self.advice),
        }
    }
}

impl From<Command> for Remedy {
    fn from(command: Command) -> Remedy {
        Remedy::after("", command)
    }
}

impl From<String> for Remedy {
    fn from(advice: String) -> Remedy {
        Remedy { advice, commands: Vec::new() }
    }
}

impl From<&str> for Remedy {
    fn from(advice: &str) -> Remedy {
        advice.to_owned().into()
    }
}

/// One word for a shell.
pub fn quote(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "/.,:@_-".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if word.contains(is_obeyed) {
        // A shell decodes these escapes in `$'...'`.
        return format!("$'{}'", word.as_bytes().escape_ascii());
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// As `quote`, for a path, which need not be UTF-8.
pub fn quote_path(path: &std::path::Path) -> String {
    path.to_str().map_or_else(|| format!("$'{}'", path.as_os_str().as_encoded_bytes().escape_ascii()), quote)
}
