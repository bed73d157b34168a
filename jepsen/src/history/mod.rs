//! History: everything that clients and nemeses did in one run, in the order in which the recorder saw it. `jsonl` and
//! `edn` are its two file formats. `pairing` joins invocations with their completions. Pure: text in, values out.

use serde_json::{Map, Value};
use std::fmt;

pub mod build;
pub mod edn;
mod edn_syntax;
pub mod jsonl;
pub(crate) mod pairing;

pub(crate) use pairing::label;
pub use pairing::{Ending, Malformed, Operation};

/// Who caused an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Process {
    /// One thread of a client. After an `Info` this number is never used again: the thread continues under a new one.
    Client(u32),
    Nemesis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Invoke,
    /// It happened, or the filesystem refused it. A refusal has `errno` in its value.
    Ok,
    /// It certainly did not happen.
    Fail,
    /// Unknown: it may have happened, may happen later, or may never happen.
    Info,
}

impl Kind {
    pub(crate) const ALL: [Kind; 4] = [Kind::Invoke, Kind::Ok, Kind::Fail, Kind::Info];

    pub const fn name(self) -> &'static str {
        match self {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// One line of a history.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// Position in the recorder's order. A lower index means earlier in time.
    pub index: u64,
    /// Nanoseconds of the recorder's monotonic clock.
    pub time: u64,
    pub process: Process,
    pub kind: Kind,
    /// The operation's name.
    pub f: String,
    /// Of an invocation: the arguments. Of a completion: the result, or `{"errno": "ENOENT"}`.
    pub value: Value,
    /// Why it failed, or why the outcome is unknown. Only for human readers.
    pub error: Option<String>,
    /// The index of the Raft log at which the server applied or read, as its reply says.
    pub log_index: Option<u64>,
}

impl fmt::Display for Event {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "#{} {} {} {} {}", self.index, self.process, self.kind.name(), self.f, self.value)?;
        match &self.error {
            Some(error) => write!(to, " ({error})"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Process::Client(number) => write!(to, "client {number}"),
            Process::Nemesis => write!(to, "nemesis"),
        }
    }
}

/// A whole run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// Describes the run: `workload`, `nemesis`, `seed`, `command`, and results that were measured after it.
    pub meta: Map<String, Value>,
    pub events: Vec<Event>,
}

/// The text is not a valid history.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct Damaged {
    /// From 1.
    pub line: usize,
    pub what: String,
}

impl Damaged {
    pub(crate) fn new(line: usize, what: impl Into<String>) -> Damaged {
        Damaged { line, what: what.into() }
    }
}

impl History {
    /// Reads either format. A JSON line begins with `{"`, an EDN line with `{:`.
    ///
    /// # Errors
    /// The first line that is not valid.
    pub fn parse(text: &str) -> Result<History, Damaged> {
        let first = text.lines().map(str::trim_start).find(|line| !line.is_empty()).unwrap_or_default();
        let inside = first.strip_prefix('{').map(str::trim_start);
        match inside {
            Some(inside) if inside.starts_with('"') => jsonl::read(text),
            _ => edn::read(text),
        }
    }

    /// Operations of clients, in the order of their invocations.
    ///
    /// # Errors
    /// Every violation of the rules of a history.
    pub fn operations(&self) -> Result<Vec<Operation>, Vec<Malformed>> {
        pairing::operations(self)
    }

    pub(crate) fn nemesis(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| event.process == Process::Nemesis)
    }

    /// A string from the run's metadata.
    pub(crate) fn about(&self, key: &str) -> Option<&str> {
        self.meta.get(key).and_then(Value::as_str)
    }
}

/// The fields of one line. Fields without a value are left out.
pub(crate) fn to_map(event: &Event) -> Vec<(&'static str, Value)> {
    let process = match event.process {
        Process::Client(number) => Value::from(number),
        Process::Nemesis => Value::from("nemesis"),
    };
    let mut map = vec![
        ("index", Value::from(event.index)),
        ("time", Value::from(event.time)),
        ("process", process),
        ("type", Value::from(event.kind.name())),
        ("f", Value::from(event.f.as_str())),
        ("value", event.value.clone()),
    ];
    map.extend(event.error.as_ref().map(|error| ("error", Value::from(error.as_str()))));
    map.extend(event.log_index.map(|index| ("log_index", Value::from(index))));
    map
}

/// One line as an event. `count` is the number of events before it, and the index of a line that has none.
pub(crate) fn from_map(mut map: Map<String, Value>, count: u64) -> Result<Event, String> {
    let mut take = |key: &str| map.remove(key).filter(|value| !value.is_null());
    let number = |key: &str, value: Option<Value>| match value {
        None => Ok(None),
        Some(value) => value.as_u64().map(Some).ok_or_else(|| format!("{key} is not a whole number: {value}")),
    };
    let word = |key: &str, value: Option<Value>| match value {
        None => Err(format!("{key} is missing")),
        Some(Value::String(word)) => Ok(word),
        Some(other) => Err(format!("{key} is not a word: {other}")),
    };
    let process = match take("process") {
        Some(Value::String(word)) if word == "nemesis" => Process::Nemesis,
        Some(Value::Number(n)) => {
            let number = n.as_u64().and_then(|n| u32::try_from(n).ok());
            Process::Client(number.ok_or_else(|| format!("process {n} is not a client number"))?)
        }
        Some(other) => return Err(format!("process must be a number or \"nemesis\", not {other}")),
        None => return Err("process is missing".into()),
    };
    let kind = word("type", take("type"))?;
    Ok(Event {
        index: number("index", take("index"))?.unwrap_or(count),
        time: number("time", take("time"))?.ok_or("time is missing")?,
        process,
        kind: Kind::from_name(&kind).ok_or_else(|| format!("type {kind} is not one of invoke, ok, fail, info"))?,
        f: word("f", take("f"))?,
        value: take("value").unwrap_or_default(),
        // Other recorders put structured values here.
        error: take("error").map(|error| error.as_str().map_or_else(|| error.to_string(), str::to_owned)),
        log_index: number("log_index", take("log_index"))?,
    })
}
