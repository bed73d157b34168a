//! No modules side by side in the client or the gateway import each other, directly or through others. A folder counts
//! with all its files. A child may use what its parent defines, as the operations use `Vfs`.

use super::{Source, code, report, sources};
use std::collections::{BTreeMap, BTreeSet};

/// The source folder of a crate, and the names below it.
type Module = Vec<String>;
/// The paths that each module imports. They begin with the source folder, too.
type Imports = BTreeMap<Module, Vec<Module>>;

fn module_of(source: &Source) -> Option<Module> {
    let (folder, file) = source.path.strip_suffix(".rs")?.split_once("/src/")?;
    let names = file.split('/').filter(|name| !["lib", "mod"].contains(name)).map(str::to_owned);
    Some([format!("{folder}/src")].into_iter().chain(names).collect())
}

/// All paths in the `use` statements of a file, without those of its tests.
fn used(text: &str) -> Vec<Vec<String>> {
    let mut lines = code::lines(text).map(|(_, line)| line.trim());
    let mut paths = Vec::new();
    while let Some(line) = lines.next() {
        let starts = ["use ", "pub use ", "pub(crate) use ", "pub(super) use "];
        let Some(mut tree) = starts.iter().find_map(|start| line.strip_prefix(start)).map(str::to_owned) else {
            continue;
        };
        while !tree.contains(';') {
            tree += lines.next().unwrap_or(";");
        }
        paths.extend(leaves(&tree));
    }
    paths
}

/// `a::{b, c::d};` has the paths a::b and a::c::d.
fn leaves(tree: &str) -> Vec<Vec<String>> {
    let (mut paths, mut open) = (Vec::new(), Vec::<Vec<String>>::new());
    for piece in tree.split_inclusive(['{', '}', ',', ';']) {
        let text = piece.trim_end_matches(['{', '}', ',', ';']).split(" as ").next().unwrap_or_default().trim();
        let mut path = open.last().cloned().unwrap_or_default();
        path.extend(text.split("::").filter(|name| !name.is_empty() && *name != "self").map(str::to_owned));
        if piece.ends_with('{') {
            open.push(path);
        } else if !text.is_empty() {
            paths.push(path);
        }
        if piece.ends_with('}') {
            open.pop();
        }
    }
    paths
}

/// A path of another crate becomes one below `module`, where it leads to no sibling.
fn absolute(module: &Module, path: Vec<String>) -> Module {
    let mut whole = module.clone();
    for name in path {
        match name.as_str() {
            "crate" => whole.truncate(1),
            "super" => drop(whole.pop()),
            _ => whole.push(name),
        }
    }
    whole
}

/// The two siblings between which an import goes. A name that a parent only passes on counts for its real module.
fn arrow(imports: &Imports, from: &Module, path: &Module) -> Option<(Module, Module)> {
    let shared = from.iter().zip(path).take_while(|(one, other)| one == other).count();
    let (sibling, to) = (from.get(..=shared)?, path.get(..=shared)?);
    if imports.keys().any(|module| module.starts_with(to)) {
        return Some((sibling.to_vec(), to.to_vec()));
    }
    let real = imports.get(&from[..shared])?.iter().find(|real| real.last() == to.last() && *real != to)?;
    arrow(imports, from, real)
}

/// Each circle as its parent and its members.
fn circles(sources: &[Source]) -> BTreeSet<String> {
    let imports_of = |source: &Source| {
        let module = module_of(source)?;
        let paths = used(&source.text).into_iter().map(|path| absolute(&module, path)).collect();
        Some((module, paths))
    };
    let imports: Imports = sources.iter().filter(|source| !source.is_test()).filter_map(imports_of).collect();
    let mut reaches = BTreeMap::<Module, BTreeSet<Module>>::new();
    for (module, paths) in &imports {
        for (from, to) in paths.iter().filter_map(|path| arrow(&imports, module, path)) {
            reaches.entry(from).or_default().insert(to);
        }
    }
    for (between, _) in reaches.clone() {
        let beyond = reaches[&between].clone();
        reaches.values_mut().filter(|near| near.contains(&between)).for_each(|near| near.extend(beyond.clone()));
    }
    let circle = |module: &Module| {
        let comes_back = |other: &&Module| reaches.get(*other).is_some_and(|reached| reached.contains(module));
        let names: Vec<_> =
            reaches[module].iter().filter(comes_back).filter_map(|other| other.last().cloned()).collect();
        (!names.is_empty()).then(|| format!("{}: {}", module[..module.len() - 1].join("/"), names.join(" ")))
    };
    reaches.keys().filter_map(circle).collect()
}

#[test]
fn modules_of_client_and_gateway_import_in_no_circle() {
    let mut sources = sources();
    sources.retain(|source| source.path.starts_with("client/") || source.path.starts_with("gateway/"));
    let advice = "move the shared type down, or let the caller pass it in";
    report(&circles(&sources).iter().map(|circle| format!("{circle} import each other: {advice}")).collect::<Vec<_>>());
}

#[test]
fn circles_are_found_through_folders_groups_and_reexports() {
    let found = |last: &str| {
        let files = [
            ("lib", "use a::A;\npub use c::{C, D};\npub struct Root;"),
            ("a", "use crate::{\n    Root,\n    b::{self, inner::B as Other},\n};"),
            ("b/mod", "use inner::B;\nuse std::fmt;"),
            ("b/inner", "use super::super::C;"),
            ("c", last),
        ];
        let source = |(name, text): (&str, &str)| Source { path: format!("x/src/{name}.rs"), text: text.to_owned() };
        circles(&files.map(source)).into_iter().collect::<Vec<_>>()
    };
    assert_eq!(found("use super::a::A;"), ["x/src: a b c"]);
    assert_eq!(found("use crate::b::inner::B;"), ["x/src: b c"]);
    assert!(found("use crate::Root;\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}").is_empty());
    assert_eq!(found("#[cfg(test)]\nmod tests {\n}\nuse super::a::A;"), ["x/src: a b c"]);
}
