//! Pure: the values and tables of the page as HTML. `html!` escapes every text, so a user's name can never be markup.

use holdfast_daemon::text::units::show_size;
use maud::{Html, html};

/// The rows of one table. The JSON has all.
const ROWS_MAX: usize = 500;
/// Stands for a value that is empty or unknown.
pub(super) const NOTHING: &str = "–";

fn readable(text: &str) -> String {
    if text.is_empty() { NOTHING.to_owned() } else { text.replace(char::is_control, "\u{fffd}") }
}

pub(super) fn text(text: &str) -> Html {
    html! { (readable(text)) }
}

/// Text whose commands stand between backticks.
pub(super) fn with_commands(text: &str) -> Html {
    html! {
        @for (at, piece) in readable(text).split('`').enumerate() {
            @if at % 2 == 1 { code { (piece) } } @else { (piece) }
        }
    }
}

pub(super) fn number(number: impl Into<Option<u64>>) -> Html {
    text(&number.into().map(|number| number.to_string()).unwrap_or_default())
}

pub(super) fn size(bytes: impl Into<Option<u64>>) -> Html {
    text(&bytes.into().map(show_size).unwrap_or_default())
}

pub(super) fn time(rfc3339: Option<&String>) -> Html {
    text(&rfc3339.map(|time| time.replace('T', " ").replace('Z', " UTC")).unwrap_or_default())
}

/// Words that stand out as a fault.
pub(super) fn bad(words: &str) -> Html {
    html! { strong.bad { (text(words)) } }
}

/// A table below its title. A head that begins with # is that of a column of numbers.
pub(super) fn table<const N: usize>(title: &str, heads: [&str; N], rows: Vec<[Html; N]>, if_empty: &str) -> Html {
    table_of_cells(title, &heads, rows.as_flattened(), if_empty)
}

/// `cells`: row after row, with one for each head.
fn table_of_cells(title: &str, heads: &[&str], cells: &[Html], if_empty: &str) -> Html {
    let rows = cells.chunks(heads.len());
    let more = rows.len().saturating_sub(ROWS_MAX);
    let class = |head: &str| head.starts_with('#').then_some("number");
    html! {
        h2 { (title) }
        @if cells.is_empty() {
            p.quiet { (with_commands(if_empty)) }
        } @else {
            div.table { table {
                thead { tr { @for head in heads { th class=[class(head)] { (head.trim_start_matches('#')) } } } }
                tbody {
                    @for row in rows.take(ROWS_MAX) {
                        tr { @for (head, cell) in heads.iter().zip(row) { td class=[class(head)] { (cell) } } }
                    }
                }
            } }
            @if more > 0 { p.quiet { "The JSON has " (more) " more." } }
        }
    }
}
