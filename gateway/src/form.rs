//! Pure: the fields of an HTML form, up to its file. s3s shows neither them nor the name of the file, so the gateway
//! reads them first, expands `${filename}`, and writes them anew for s3s. Both therefore see the same fields.

use hyper::Method;
use hyper::header::{CONTENT_TYPE, HeaderMap};
use memchr::memmem::find;
use mime_guess::mime::{self, Mime};
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;

/// Bytes before the file, also with `${filename}` expanded. S3 allows 20 KB.
const FIELDS_BYTES_MAX: usize = 64 << 10;
const FILENAME: &str = "${filename}";

/// The boundary between the parts of a form. None: the request is no form.
pub(crate) fn boundary(method: &Method, headers: &HeaderMap) -> Option<String> {
    let mut types = headers.get_all(CONTENT_TYPE).iter();
    let only = types.next().filter(|_| method == Method::POST && types.next().is_none())?;
    let kind: Mime = std::str::from_utf8(only.as_bytes()).ok()?.parse().ok()?;
    let is_form = kind.type_() == mime::MULTIPART && kind.subtype() == mime::FORM_DATA;
    kind.get_param(mime::BOUNDARY).filter(|_| is_form).map(|boundary| boundary.as_str().to_owned())
}

/// The beginning of a form.
#[derive(Debug)]
pub struct Form {
    /// Names are in lower case.
    pub fields: BTreeMap<String, String>,
    /// Replaces all bytes that the reader has taken.
    pub bytes: Vec<u8>,
}

pub struct Reader {
    /// A line end, two hyphens and the boundary.
    delimiter: String,
    buffer: Vec<u8>,
    /// The bytes before this offset are read.
    at: usize,
    fields: BTreeMap<String, String>,
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPOSTRequest, "{why}")
}

fn too_long() -> S3Error {
    s3_error!(MaxPostPreDataLengthExceededError, "the fields before the file may have {FIELDS_BYTES_MAX} bytes")
}

impl Reader {
    pub fn new(boundary: &str) -> Reader {
        Reader { delimiter: format!("\r\n--{boundary}"), buffer: b"\r\n".to_vec(), at: 0, fields: BTreeMap::new() }
    }

    /// Takes the next bytes of the body. None: the file has not begun yet.
    ///
    /// # Errors
    /// MalformedPOSTRequest, MaxPostPreDataLengthExceededError.
    pub fn take(&mut self, bytes: &[u8]) -> S3Result<Option<Form>> {
        self.buffer.extend_from_slice(bytes);
        let delimiter = self.delimiter.as_bytes();
        let behind = |from: usize, mark: &[u8]| find(&self.buffer[from..], mark).map(|at| from + at + mark.len());
        let utf8 = |bytes| std::str::from_utf8(bytes).map_err(|_| malformed("a field of the form is not UTF-8"));
        while let Some(head) = behind(self.at, delimiter)
            && let Some(data) = behind(head, b"\r\n\r\n").filter(|data| *data <= FIELDS_BYTES_MAX)
        {
            let (name, filename) = names(utf8(&self.buffer[head..data])?)?;
            if name == "file" {
                return self.form(&filename, &self.buffer[data..]).map(Some);
            }
            let Some(end) = behind(data, delimiter) else { break };
            self.at = end - delimiter.len();
            let value = utf8(&self.buffer[data..self.at])?;
            match self.fields.get_mut(&name).filter(|_| name.starts_with("x-amz-meta-")) {
                Some(earlier) => earlier.extend([",", value]),
                None => drop(self.fields.insert(name, value.to_owned())),
            }
        }
        if self.buffer.len() > FIELDS_BYTES_MAX { Err(too_long()) } else { Ok(None) }
    }

    /// `filename`: some browsers send the whole path. `data`: the first bytes of the file.
    fn form(&self, filename: &str, data: &[u8]) -> S3Result<Form> {
        let filename = filename.rsplit(['/', '\\']).next().unwrap_or_default();
        let head =
            |name: &str| format!("{}\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n", self.delimiter);
        let (mut fields, mut text) = (BTreeMap::new(), String::new());
        for (name, value) in &self.fields {
            if text.len() + value.len() + value.matches(FILENAME).count() * filename.len() > FIELDS_BYTES_MAX {
                return Err(too_long());
            }
            let value = value.replace(FILENAME, filename);
            if format!("\r\n{value}").contains(&self.delimiter) {
                return Err(malformed("a field of the form contains its boundary"));
            }
            text.extend([head(name).as_str(), &value]);
            fields.insert(name.clone(), value);
        }
        text.push_str(&head("file"));
        Ok(Form { fields, bytes: [text.trim_start().as_bytes(), data].concat() })
    }
}

/// The name of a part, in lower case, and that of its file. `head`: from behind the boundary to the data.
fn names(head: &str) -> S3Result<(String, String)> {
    let mut lines = head.strip_prefix("\r\n").unwrap_or_default().split("\r\n").filter_map(|line| line.split_once(':'));
    let disposition = lines.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
    let (mut rest, mut name, mut filename) = (disposition.map_or("", |(_, value)| value), "", "");
    while let Some((key, text)) = rest.split_once(';').and_then(|(_, parameter)| parameter.split_once('=')) {
        let value;
        (value, rest) = match text.strip_prefix('"') {
            Some(quoted) => {
                let ends = |at: &usize| matches!(quoted[at + 1..].trim_start().chars().next(), None | Some(';'));
                let end = quoted.match_indices('"').map(|(at, _)| at).find(ends);
                quoted.split_at(end.ok_or_else(|| malformed("a name in the form lacks its closing quote"))?)
            }
            None => text.split_at(text.find(';').unwrap_or(text.len())),
        };
        match key.trim().to_ascii_lowercase().as_str() {
            "name" => name = value,
            "filename" => filename = value,
            _ => {}
        }
    }
    if name.is_empty() || name.contains(|one: char| one == '"' || one.is_control()) {
        return Err(malformed("a part of the form has no valid name"));
    }
    Ok((name.to_ascii_lowercase(), filename.replace("\\\"", "\"")))
}
