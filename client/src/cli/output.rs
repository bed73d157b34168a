//! The flag `--json`, and the result of a command in both forms. With the flag, stdout has nothing but JSON.

use super::print_line;
use super::terminal::Terminal;
use holdfast_admin::operator::{Operator, Stage};
use holdfast_common::error::ClientError;
use serde_json::Value;
use std::io;

/// How a command prints its result.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Output {
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

impl Output {
    /// Prints a JSON object on one line, or else the text, if there is one.
    pub fn result(self, object: &Value, text: &str) {
        if self.json {
            print_line(&object.to_string());
        } else if !text.is_empty() {
            print_line(text);
        }
    }

    /// The same for a command that changes something. The object gets the key `changed`. The text is the same after a
    /// repetition, so people get a remark.
    pub fn change(self, has_changed: bool, mut object: Value, text: &str) {
        object["changed"] = has_changed.into();
        self.result(&object, text);
        if !has_changed && !self.json {
            Terminal.remark("nothing had to be changed");
        }
    }
}

impl Operator for Output {
    fn stage(&self, what: &'static str, len: Option<u64>) -> Box<dyn Stage> {
        Terminal.stage(what, len)
    }

    fn tell(&self, line: &str) {
        if self.json { Terminal.remark(line) } else { Terminal.tell(line) }
    }

    fn remark(&self, line: &str) {
        Terminal.remark(line);
    }

    fn confirm(&self, question: &str) -> Result<bool, ClientError> {
        Terminal.confirm(question)
    }

    fn secret(&self, name: &str) -> Option<io::Result<String>> {
        Terminal.secret(name)
    }
}
