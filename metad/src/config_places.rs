//! Pure: finds a setting that stands in the wrong section of the configuration file. In TOML, a line that is appended
//! belongs to the last section.

use holdfast_daemon::files::text_file;
use serde::Serialize;
use toml::de::{DeTable, DeValue};

/// The top of the file, or one of its sections.
pub struct Place {
    /// None: above the first section.
    section: Option<&'static str>,
    settings: Vec<String>,
}

impl Place {
    /// The settings are the fields of `T`.
    pub fn of<T: Default + Serialize>(section: Option<&'static str>) -> Place {
        let fields = serde_json::to_value(T::default()).unwrap_or_default();
        let settings = fields.as_object().into_iter().flat_map(|fields| fields.keys().cloned()).collect();
        Place { section, settings }
    }
}

fn in_words(section: Option<&str>) -> String {
    section.map_or_else(|| "above the first section".to_owned(), |name| format!("in the section [{name}]"))
}

/// Says where a misplaced setting is, and where it belongs. None: there is none, or the text is no TOML.
pub fn find_misplaced(text: &str, places: &[Place]) -> Option<String> {
    let top = DeTable::parse(text).ok()?.into_inner();
    let sections = top.iter().filter_map(|(name, value)| match value.get_ref() {
        DeValue::Table(table) => Some((Some(name.get_ref().as_ref()), table)),
        _ => None,
    });
    for (section, table) in std::iter::once((None, &top)).chain(sections) {
        for key in table.keys() {
            let name: &str = key.get_ref();
            let home = places.iter().find(|place| place.settings.iter().any(|setting| setting == name));
            if let Some(home) = home.filter(|home| home.section != section) {
                let line = text_file::line_at(text, key.span().start);
                let found = in_words(section);
                return Some(format!("line {line}: {name} stands {found}, but belongs {}", in_words(home.section)));
            }
        }
    }
    None
}
