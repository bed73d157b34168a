//! The reference of metrics. It is read from the sources, because a running program exports only the metrics that it
//! has recorded so far.

use super::{check_generated, read, table};

const SOURCES: [(&str, &str); 3] = [
    ("Metadata nodes", "metad/src/metrics.rs"),
    ("Mounts", "client/common/src/metrics.rs"),
    ("Gateways", "gateway/src/metrics.rs"),
];

/// The first string literal of a text.
fn literal(text: &str) -> Option<&str> {
    text.split('"').nth(1)
}

/// Type and text of the call `describe_TYPE!(CONSTANT, ...)`. The text is a literal, or a variable that has one.
fn description<'a>(source: &'a str, constant: &str) -> Option<(&'a str, &'a str)> {
    let (kind, arguments) = source.split("describe_").find_map(|call| {
        let (kind, arguments) = call.split_once("!(").filter(|(kind, _)| kind.chars().all(char::is_alphabetic))?;
        Some((kind, arguments.trim_start().strip_prefix(constant)?.strip_prefix(',')?.split_once(");\n")?.0))
    })?;
    let variable = || {
        let name = arguments.rsplit(',').next()?.trim();
        literal(source.split_once(&format!("let {name} ="))?.1)
    };
    Some((kind, literal(arguments).or_else(variable)?))
}

fn rows(path: &str) -> Vec<[String; 3]> {
    let source = read(path);
    let row = |item: &str| {
        let (constant, value) = item.split_once(";\n")?.0.split_once(": ")?;
        let name = literal(value).filter(|name| name.starts_with("holdfast_"))?;
        // A gauge that is rendered by hand has its text beside its name.
        let beside = value.split('"').nth(3).map(|text| ("gauge", text));
        let found = description(&source, constant).or(beside);
        let (kind, text) = found.unwrap_or_else(|| panic!("{path} does not describe {name}"));
        Some([format!("`{name}`"), kind.to_owned(), text.to_owned()])
    };
    let rows: Vec<_> = source.split("const ").skip(1).filter_map(row).collect();
    assert!(rows.len() > 5, "the metrics of {path} were not found");
    rows
}

#[test]
fn the_reference_has_every_metric() {
    let section = |(title, path)| format!("## {title}\n{}", table(["metric", "type", "meaning"], rows(path)));
    check_generated("metrics.md", &SOURCES.map(section).join("\n"));
}

#[test]
fn the_manual_ranks_every_alert() {
    let (rules, page) = (read("deploy/monitoring/holdfast.rules.yml"), read("docs/operate/monitoring.md"));
    let alerts: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let missing: Vec<_> = alerts.iter().filter(|alert| !page.contains(&format!("`{alert}`"))).collect();
    assert!(alerts.len() > 10 && missing.is_empty(), "docs/operate/monitoring.md lacks {missing:?}");
}
