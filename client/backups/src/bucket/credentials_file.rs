//! The file of `--credentials-file`: lines NAME=VALUE, a file of AWS's profiles, or keys as a store hands them out.

use super::key_exports;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::secret;
use holdfast_daemon::files::env_file::{self, Setting};
use holdfast_daemon::files::{key_file, text_file};
use holdfast_daemon::process::environment;
use std::path::Path;

/// The settings of the file, or of one of its profiles.
///
/// # Errors
/// Usage, with file, line and cause.
pub fn read(path: &Path) -> Result<Vec<Setting>, ClientError> {
    let name = secret::shown(path);
    let text = key_file::read(path).map_err(|error| ClientError::Usage(format!("cannot read {name}: {error}")))?;
    let profile = environment::variable("AWS_PROFILE");
    parse(&text, profile.as_deref()).map_err(|why| ClientError::Usage(format!("{name}, {why}")))
}

fn parse(text: &str, profile: Option<&str>) -> Result<Vec<Setting>, String> {
    if let Some(settings) = key_exports::parse(text)? {
        return decoded(settings);
    }
    if text.trim_start().starts_with('{') {
        let (name, value) = ("GOOGLE_SERVICE_ACCOUNT_KEY".to_owned(), text.to_owned());
        return decoded(vec![Setting { line: 1, section: String::new(), name, value }]);
    }
    let all: Result<Vec<Setting>, _> = env_file::parse(text).collect();
    let mut all = all.map_err(|mistake| mistake.to_string())?;
    let Some(first) = all.iter().find(|setting| !setting.section.is_empty()).cloned() else { return Ok(all) };
    let is_alone = all.iter().all(|setting| setting.section.is_empty() || setting.section == first.section);
    let chosen = profile.unwrap_or(if is_alone { &first.section } else { "default" });
    all.retain(|setting| setting.section.is_empty() || is_profile(&setting.section, chosen));
    match all.iter().any(|setting| !setting.section.is_empty()) {
        true => Ok(all),
        false => Err(format!("line {}: no profile is [{chosen}]; name one of the file in AWS_PROFILE", first.line)),
    }
}

fn decoded(settings: Vec<Setting>) -> Result<Vec<Setting>, String> {
    for setting in &settings {
        text_file::check_value(setting.line, &setting.value).map_err(|mistake| mistake.to_string())?;
    }
    Ok(settings)
}

/// ~/.aws/config has the word "profile" before the name.
fn is_profile(section: &str, name: &str) -> bool {
    section.strip_prefix("profile ").unwrap_or(section).trim() == name
}
