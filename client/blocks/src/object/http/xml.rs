//! Pure: reads the small XML documents of stores into a tree: errors, replies to batches, and settings of buckets.
//! Listings are large, and have a parser of their own.

use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;

/// No document of a store has more levels.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct Element {
    /// Without its namespace.
    name: String,
    pub text: String,
    children: Vec<Element>,
}

/// What could be read of a text.
#[derive(Debug)]
pub struct Document {
    /// Its children are the outermost elements.
    pub top: Element,
    /// False: the text is cut off or malformed. The tree then has only elements whose start was read, and only those
    /// whose end was read have a text.
    pub is_whole: bool,
}

impl Element {
    pub fn children(&self, name: &str) -> impl Iterator<Item = &Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The first element of this name, at any level below.
    pub fn find(&self, name: &str) -> Option<&Element> {
        self.children.iter().find_map(|child| if child.name == name { Some(child) } else { child.find(name) })
    }

    /// The trimmed text of that element. None: there is none, or it is empty.
    pub fn value(&self, name: &str) -> Option<&str> {
        Some(self.find(name)?.text.trim()).filter(|text| !text.is_empty())
    }
}

pub fn parse(xml: &str) -> Document {
    let mut reader = quick_xml::Reader::from_str(xml);
    reader.config_mut().expand_empty_elements = true;
    // Some stores repeat a key in an error without escaping it.
    reader.config_mut().allow_dangling_amp = true;
    let mut parents = Vec::new();
    let mut current = Element::default();
    let is_whole = loop {
        match reader.read_event() {
            Ok(Event::Start(tag)) if parents.len() < DEPTH_MAX => {
                let child = Element { name: tag.local_name().into_inner().to_owned(), ..Element::default() };
                parents.push(std::mem::replace(&mut current, child));
            }
            Ok(Event::End(_)) => {
                let Some(parent) = parents.pop() else { break false };
                let child = std::mem::replace(&mut current, parent);
                current.children.push(child);
            }
            Ok(Event::Text(text)) => current.text.push_str(&text),
            Ok(Event::CData(text)) => current.text.push_str(&text),
            Ok(Event::GeneralRef(name)) => current.text.push(entity(&name).unwrap_or(char::REPLACEMENT_CHARACTER)),
            Ok(Event::Eof) => break parents.is_empty(),
            Ok(Event::Start(_)) | Err(_) => break false,
            Ok(_) => {}
        }
    };
    while let Some(mut parent) = parents.pop() {
        current.text.clear();
        parent.children.push(current);
        current = parent;
    }
    Document { top: current, is_whole }
}

/// The character of a reference, such as `amp`. S3 also names characters that XML forbids, such as NUL.
pub fn entity(name: &str) -> Option<char> {
    match (name.strip_prefix("#x"), name.strip_prefix('#')) {
        (Some(hex), _) => char::from_u32(u32::from_str_radix(hex, 16).ok()?),
        (_, Some(decimal)) => char::from_u32(decimal.parse().ok()?),
        _ => resolve_xml_entity(name)?.chars().next(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_looks_like_an_element_is_text() {
        let error = parse("<s3:Error><Key>&lt;Code&gt;A<![CDATA[<Code>B</Code>]]></Key><Code> C </Code></s3:Error>");
        assert!(error.is_whole && error.top.find("Error").is_some());
        assert_eq!(error.top.value("Code"), Some("C"));
        assert_eq!(error.top.value("Key"), Some("<Code>A<Code>B</Code>"));
    }

    #[test]
    fn a_document_that_is_cut_off_or_too_deep_keeps_only_its_complete_values() {
        for rest in ["<Message>cut of".to_owned(), "<Message>".repeat(100_000), "<Message>a</Other>".to_owned()] {
            let error = parse(&format!("<Error><Key>a & b</Key><Code>C</Code>{rest}"));
            assert!(!error.is_whole);
            assert_eq!([error.top.value("Code"), error.top.value("Message")], [Some("C"), None]);
        }
    }
}
