//! Pure: the options of a storage that have an effect. All others are named, and stay allowed: stored volumes may have
//! them, and a later release may know them.

use holdfast_proto::pb;

const ALL: &str = "s3 gs azure webdav file";
const SERVERS: &str = "s3 gs azure webdav";

/// What a storage is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    Volume,
    Import,
    Export,
}

const ANY: &[Purpose] = &[Purpose::Volume, Purpose::Import, Purpose::Export];
const WRITING: &[Purpose] = &[Purpose::Volume, Purpose::Export];
const VOLUME: &[Purpose] = &[Purpose::Volume];

/// Names of options, the kinds of store that read them, and what for.
const KNOWN: &[(&str, &str, &[Purpose])] = &[
    ("retry_deadline_ms", ALL, ANY),
    ("requests_max", ALL, &[Purpose::Volume, Purpose::Import]),
    ("verify_puts compress upload_limit download_limit prefix", ALL, VOLUME),
    ("machine_credentials skip_signature", SERVERS, ANY),
    ("machine_endpoint", "s3 azure", ANY),
    ("storage_class", "s3 gs azure", WRITING),
    ("region virtual_hosted request_payer", "s3", ANY),
    ("checksum unsigned_payload encryption kms", "s3", WRITING),
    ("disable_bulk_delete", "s3", VOLUME),
    ("service_account_path user_project", "gs", ANY),
    ("account account_name", "azure", ANY),
    ("user username", "webdav", ANY),
    ("atomic_puts", "webdav", VOLUME),
    ("no_sync", "file", WRITING),
];
/// Holdfast sets these by itself.
const OWN: &str = "owns puts_verified data_key juicefs_compress juicefs_hash_prefix juicefs_cipher juicefs_key";

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// A sentence for each option without an effect. An empty value turns an option off, and is not named.
pub fn without_effect(storage: &pb::Storage, purpose: Purpose) -> Vec<String> {
    let set = storage.options.iter().filter(|(name, value)| !value.is_empty() && !has(OWN, name));
    let named = |name: &String| {
        Some(format!("the option {} has no effect{}", name.escape_debug(), why_not(storage, purpose, name)?))
    };
    set.filter_map(|(name, _)| named(name)).collect()
}

/// The end of that sentence. None: the option has an effect.
fn why_not(storage: &pb::Storage, purpose: Purpose, name: &str) -> Option<String> {
    let kind = storage.kind.as_str();
    let uses_kms = storage.options.get("encryption").is_some_and(|how| how.starts_with("aws:kms"));
    Some(match KNOWN.iter().find(|(names, ..)| has(names, name)) {
        Some((_, kinds, _)) if !has(kinds, kind) => format!(" on {kind}, only on {}", kinds.replace(' ', ", ")),
        Some((.., purposes)) if !purposes.contains(&purpose) => format!(" on an {purpose:?}").to_lowercase(),
        Some(_) if name == "kms" && !uses_kms => " without encryption=aws:kms".to_owned(),
        Some(_) => return None,
        None => {
            let usable = KNOWN.iter().filter(|(_, kinds, purposes)| has(kinds, kind) && purposes.contains(&purpose));
            let names = usable.flat_map(|(names, ..)| names.split(' '));
            let typed = name.to_ascii_lowercase();
            // A name that contains a known one is near, however long it is.
            let nearest = names.min_by_key(|known| (!typed.contains(known), distance(&typed, known)))?;
            format!(": it is unknown, and the nearest known one is {nearest}")
        }
    })
}

/// How many letters must be added, removed or changed.
fn distance(from: &str, to: &str) -> usize {
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for letter in from.bytes() {
        let mut diagonal = row[0];
        row[0] += 1;
        for (at, other) in to.bytes().enumerate() {
            let cost = (diagonal + usize::from(letter != other)).min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = std::mem::replace(&mut row[at + 1], cost);
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_option_without_an_effect_is_named_with_its_reason() {
        let said = |kind: &str, purpose, name: &str, value: &str| {
            let options = [(name.to_owned(), value.to_owned())].into();
            without_effect(&pb::Storage { kind: kind.into(), options, ..Default::default() }, purpose).concat()
        };
        for (kind, purpose, name, end) in [
            ("s3", Purpose::Volume, "encrpytion", "is encryption"),
            ("s3", Purpose::Volume, "aws_server_side_encryption", "is encryption"),
            ("gs", Purpose::Export, "Storage-Class", "is storage_class"),
            ("file", Purpose::Volume, "verify_put", "is verify_puts"),
            ("azure", Purpose::Volume, "encryption", "on azure, only on s3"),
            ("s3", Purpose::Import, "storage_class", "on an import"),
            ("s3", Purpose::Volume, "kms", "without encryption=aws:kms"),
        ] {
            let text = said(kind, purpose, name, "x");
            assert!(text.contains(name) && text.ends_with(end), "{text}");
            assert_eq!(said(kind, purpose, name, ""), "");
        }
        assert_eq!(said("s3", Purpose::Import, "region", "x") + &said("file", Purpose::Volume, "owns", "x"), "");
    }
}
