//! Pure: the CSV and JSON in which Amazon and MinIO hand out new keys, read as settings of AWS's variables.

use csv::ReaderBuilder;
use holdfast_daemon::files::env_file::Setting;
use serde_json::Value;

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SEPARATORS: [u8; 4] = *b",;\t|";

/// None: the text is no such file.
///
/// # Errors
/// Line and cause. Never a part of the text.
pub fn parse(text: &str) -> Result<Option<Vec<Setting>>, String> {
    if text.trim_start().starts_with('{') { Ok(json(text)) } else { csv(text) }
}

/// The variable for the name of a column or a member.
fn variable(label: &str) -> Option<&'static str> {
    match label.to_ascii_lowercase().replace([' ', '\u{a0}', '_', '-'], "").as_str() {
        "accesskeyid" | "accesskey" => Some(ACCESS_KEY),
        "secretaccesskey" | "secretkey" => Some(SECRET_KEY),
        "sessiontoken" => Some("AWS_SESSION_TOKEN"),
        _ => None,
    }
}

fn setting(line: usize, label: &str, value: &str) -> Option<Setting> {
    Some(Setting { line, section: String::new(), name: variable(label)?.to_owned(), value: value.to_owned() })
}

fn json(text: &str) -> Option<Vec<Setting>> {
    let whole: Value = serde_json::from_str(text).ok()?;
    // `aws iam create-access-key` and `aws sts` wrap the keys.
    let members = [&whole["AccessKey"], &whole["Credentials"], &whole].into_iter().find_map(Value::as_object)?;
    let found: Vec<Setting> = members.iter().filter_map(|(label, value)| setting(1, label, value.as_str()?)).collect();
    (!found.is_empty()).then_some(found)
}

fn csv(text: &str) -> Result<Option<Vec<Setting>>, String> {
    let is_blank = |line: &str| line.chars().all(|letter| letter.is_whitespace() || ",;|\"".contains(letter));
    let mut lines = text.lines().zip(1_usize..).filter(|(line, _)| !is_blank(line) && !line.starts_with('#'));
    // A title, or Excel's line `sep=;`, may stand above the header.
    let Some((header_line, (separator, labels))) = lines.find_map(|(line, number)| Some((number, header(line)?)))
    else {
        return Ok(None);
    };
    if let Some(name) = [ACCESS_KEY, SECRET_KEY].into_iter().find(|name| !has_column(&labels, name)) {
        return Err(format!("line {header_line}: no column has the {name}"));
    }
    let (row, line) = lines.next().ok_or_else(|| format!("line {header_line}: no row with keys follows"))?;
    if let Some((_, line)) = lines.next() {
        return Err(format!("line {line}: the file has several keys, or other text below them; keep only one row"));
    }
    let values = cells(row, separator);
    let filled = |cells: &[String]| cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
    if values.len() < filled(&labels) || filled(&values) > labels.len() {
        return Err(format!("line {line}: the row does not have the {} columns of the header", labels.len()));
    }
    let found: Vec<_> = labels.iter().zip(&values).filter_map(|(label, value)| setting(line, label, value)).collect();
    // A secret may begin with +.
    if found.iter().any(|key| key.value.starts_with("=+") || ["#NAME?", "#ERROR!"].contains(&key.value.as_str())) {
        return Err(format!("line {line}: a spreadsheet has taken a key for a formula; use the file as downloaded"));
    }
    Ok(Some(found))
}

fn has_column(labels: &[String], name: &str) -> bool {
    labels.iter().any(|label| variable(label) == Some(name))
}

/// The separator and the labels of a line that names a key. A comment in a file of variables is no header.
fn header(line: &str) -> Option<(u8, Vec<String>)> {
    let has_keys = |(separator, labels): &(u8, Vec<String>)| {
        (has_column(labels, ACCESS_KEY) || has_column(labels, SECRET_KEY))
            && (*separator == b';' || !line.contains(';'))
    };
    let mut readings = SEPARATORS.into_iter().map(|separator| (separator, cells(line, separator)));
    readings.find(has_keys).filter(|_| !line.contains(['=', '#']))
}

/// A cell in quotes may have commas, as a password beside the keys does.
fn cells(line: &str, separator: u8) -> Vec<String> {
    let reader = ReaderBuilder::new().has_headers(false).delimiter(separator).from_reader(line.as_bytes());
    let record = reader.into_records().next().and_then(Result::ok).unwrap_or_default();
    record.iter().map(|cell| cell.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_daemon::files::env_file::value_of;

    #[test]
    fn downloaded_keys_are_read_as_they_are() {
        for text in [
            "Access key ID,Secret access key\r\nid,s/+\r\n",
            "User name,Password,Access key ID,Secret access key,Console login link\nu,\"a,\"\"b\",id,\"s/+\",x\n\n",
            "sep=;\nKeys of May;\n;\nAccess key ID;Secret access key;\nid;s/+\n;;\n",
            "\"Access key ID\"\t\"Secret access key\"\n\"id\"\t\"s/+\"\t\n",
            r#"{"AccessKey": {"UserName": "u", "AccessKeyId": "id", "SecretAccessKey": "s/+"}}"#,
            r#"{"Credentials": {"AccessKeyId": "id", "SecretAccessKey": "s/+", "SessionToken": "t"}}"#,
            r#"{"url": "x", "accessKey": "id", "secretKey": "s/+", "api": "s3v4", "path": "auto"}"#,
        ] {
            let found = parse(text).expect(text).expect(text);
            let keys = [ACCESS_KEY, SECRET_KEY].map(|name| value_of(&found, name).expect(name).value.clone());
            assert_eq!(keys, ["id", "s/+"], "{text}");
        }
    }

    #[test]
    fn other_files_are_left_alone_and_unclear_rows_are_refused() {
        for text in ["", "ACCESS_KEY=a", "# user, access key, secret key\nA=b", r#"{"private_key": "k"}"#] {
            assert_eq!(parse(text), Ok(None), "{text}");
        }
        assert!(parse("User,Access key ID\nu,id").expect_err("no secret").contains("no column"));
        for rows in ["", "hush", "a,#NAME?", "a,=+hush", "a,hush\nb,hush"] {
            let why = parse(&format!("Access key ID,Secret access key\n{rows}")).expect_err(rows);
            assert!(why.starts_with("line ") && !why.contains("hush"), "{why}");
        }
    }
}
