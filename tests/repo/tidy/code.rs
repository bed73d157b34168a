//! Finds the lines of a source file that the product is compiled from. It relies on the layout of rustfmt.

/// An item, field or statement with `#[cfg(test)]` whose last line has not been read yet.
struct TestItem {
    indent: usize,
    has_open_bracket: bool,
}

impl TestItem {
    fn ends_with(&mut self, line: &str) -> bool {
        let text = line.split(" //").next().unwrap_or_default().trim();
        let is_outermost = indent(line) == self.indent;
        if is_outermost && text.ends_with(['{', '(', '[']) {
            self.has_open_bracket = true;
            return false;
        }
        if self.has_open_bracket {
            if !is_outermost || !text.starts_with(['}', ')', ']']) {
                return false;
            }
            self.has_open_bracket = false;
        }
        // A chain of calls ends at a deeper level than it begins.
        text.ends_with(';') || (is_outermost && text.ends_with(['}', ',']))
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// Lines with their numbers, without comments and without the items that have `#[cfg(test)]`.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut open = None;
    let uncommented = (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with("//"));
    uncommented.filter(move |(_, line)| {
        if open.is_none() && line.trim() == "#[cfg(test)]" {
            open = Some(TestItem { indent: indent(line), has_open_bracket: false });
        }
        let is_product = open.is_none();
        open.take_if(|item| item.ends_with(line));
        is_product
    })
}

#[test]
fn the_code_after_an_item_for_tests_is_read() {
    let items = [
        "mod helpers;",
        "mod helpers; // with a comment",
        "#[path = \"a_test.rs\"]\nmod tests;",
        "use crate::{\n    A,\n    B,\n};",
        "mod tests {\n    fn a() {\n        b();\n    }\n\n    const TEXT: &str = \"\nline;\n\";\n}",
        "fn a(\n    b: B,\n) -> C {\n    c();\n}",
        "fn a<T>(\n    b: T,\n)\nwhere\n    T: B,\n{\n    c();\n}",
        "impl A for B {}",
        "field: u32,",
        "let a = b\n    .c()\n    .d();",
    ];
    for item in items {
        let text = format!("before\n#[cfg(test)]\n{item}\n// comment\nafter");
        for prefix in ["", "    "] {
            let text: String = text.lines().map(|line| format!("{prefix}{line}\n")).collect();
            let found: Vec<_> = lines(&text).map(|(number, line)| (number, line.trim())).collect();
            assert_eq!(found, [(1, "before"), (text.lines().count(), "after")], "{text}");
        }
    }
}
