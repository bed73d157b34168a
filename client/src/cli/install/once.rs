//! A terminal that asks for each secret once, and prints each remark once. `init` opens its bucket twice: before it
//! installs anything, and for the volume.

use crate::cli::output::Output;
use holdfast_admin::operator::{Operator, Stage};
use holdfast_common::error::ClientError;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

pub struct Once {
    output: Output,
    secrets: Mutex<BTreeMap<String, String>>,
    remarks: Mutex<BTreeSet<String>>,
}

impl Once {
    pub fn new(output: Output) -> Once {
        Once { output, secrets: Mutex::default(), remarks: Mutex::default() }
    }
}

impl Operator for Once {
    fn stage(&self, what: &'static str, len: Option<u64>) -> Box<dyn Stage> {
        self.output.stage(what, len)
    }

    fn tell(&self, line: &str) {
        self.output.tell(line);
    }

    fn remark(&self, line: &str) {
        if self.remarks.lock().insert(line.to_owned()) {
            self.output.remark(line);
        }
    }

    fn confirm(&self, question: &str) -> Result<bool, ClientError> {
        self.output.confirm(question)
    }

    fn secret(&self, name: &str) -> Option<io::Result<String>> {
        let mut secrets = self.secrets.lock();
        let answer = secrets.get(name).cloned().map(Ok).or_else(|| self.output.secret(name))?;
        if let Ok(secret) = &answer {
            secrets.insert(name.to_owned(), secret.clone());
        }
        Some(answer)
    }
}
