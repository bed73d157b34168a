//! Pure: a number with its noun, in the singular or the plural.

use std::fmt::Display;

/// "1 file" or "2 files". `one` and `many` may go on with a verb that must agree.
pub fn counted(count: impl Display, one: &str, many: &str) -> String {
    let number = count.to_string();
    let words = if number == "1" { one } else { many };
    format!("{number} {words}")
}

/// Of inodes of any kind.
pub fn files_and_directories(count: impl Display) -> String {
    counted(count, "file or directory", "files and directories")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|count| counted(count, "file", "files")), ["0 files", "1 file", "11 files"]);
    }
}
