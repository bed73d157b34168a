//! Pure: the lines in which a mount's process reports its start to the command that waits for it.

use std::fmt::{self, Display};

/// Each line is a tag, and then a text for people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Report<'a> {
    /// What the mount waits for.
    Waiting(&'a str),
    /// For the command's stdout.
    Result(&'a str),
    /// For the command's stderr.
    Remark(&'a str),
    /// The last line of a mount that serves.
    Ready,
    /// The last line of a mount that has ended.
    Failed(&'a str),
}

impl Report<'_> {
    pub(super) fn parse(line: &str) -> Report<'_> {
        match line.split_once(": ") {
            Some(("waiting", text)) => Report::Waiting(text),
            Some(("result", text)) => Report::Result(text),
            Some(("remark", text)) => Report::Remark(text),
            Some(("failed", text)) => Report::Failed(text),
            None if line == "ready" => Report::Ready,
            _ => Report::Failed(line),
        }
    }
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tag, text) = match self {
            Report::Waiting(text) => ("waiting", text),
            Report::Result(text) => ("result", text),
            Report::Remark(text) => ("remark", text),
            Report::Failed(text) => ("failed", text),
            Report::Ready => return f.write_str("ready"),
        };
        write!(f, "{tag}: {}", text.replace('\n', " "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_changes_the_kind_of_a_report() {
        for text in ["", "ready", "result: No such file or directory", "waiting: for the metadata cluster"] {
            for report in [Report::Waiting, Report::Result, Report::Remark, Report::Failed].map(|kind| kind(text)) {
                assert_eq!(Report::parse(&report.to_string()), report);
            }
        }
        assert_eq!(Report::parse(&Report::Ready.to_string()), Report::Ready);
        assert_eq!(Report::parse(&Report::Failed("two\nlines").to_string()), Report::Failed("two lines"));
    }
}
