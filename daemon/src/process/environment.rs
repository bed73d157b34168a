//! Variables of the environment, without what their files have left in them: the shell keeps the carriage returns of a
//! file that it sources, and Kubernetes keeps the last line break of a Secret.

/// How the names of the variables begin that our programs and their libraries read.
const OURS: [&str; 7] = ["HOLDFAST_", "AWS_", "AZURE_", "GOOGLE_", "IDENTITY_", "MINIO_", "WEBDAV_"];

/// A value without a byte order mark, and without line breaks at its ends.
pub fn cleaned(value: &str) -> &str {
    value.trim_matches(['\u{feff}', '\r', '\n'])
}

/// The cleaned value of a variable. None if it is empty.
pub fn variable(name: &str) -> Option<String> {
    Some(cleaned(&std::env::var(name).ok()?).to_owned()).filter(|value| !value.is_empty())
}

/// Cleans our variables in place. Call this while the process has only one thread.
pub fn clean() {
    for (name, value) in std::env::vars_os() {
        let (Some(name), Some(value)) = (name.to_str(), value.to_str()) else { continue };
        if cleaned(value) != value && OURS.iter().any(|start| name.starts_with(start)) {
            // SAFETY: no other thread can read the environment.
            unsafe { std::env::set_var(name, cleaned(value)) };
        }
    }
}
