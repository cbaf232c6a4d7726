//! The house stays tidy: what reviews would say again and again is said here once, with file and line.

#![allow(clippy::unwrap_used)] // also in the helpers of tests: a broken assumption is a failed test

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Characters in a line of a comment, and lines in a file and in a function.
const LINE_MAX: usize = 140;
const FILE_MAX: usize = 600;
const FUNCTION_MAX: usize = 70;

/// Longer ones, and why.
const LONG_FUNCTIONS: [(&str, &str, &str); 2] = [
    (
        "machine/src/strict/execute.rs",
        "execute",
        "an arm for each instruction",
    ),
    ("machine/src/strict/decode.rs", "narrow", "a line for each encoding"),
];

/// Our files with this ending; neither what is built nor what a guest's build makes.
fn files(ending: &str) -> Vec<PathBuf> {
    fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            let name = entry.file_name().unwrap().to_string_lossy();
            match entry.is_dir() {
                true if name.starts_with('.') || name == "target" => {}
                true => walk(&entry, found),
                false => found.push(entry),
            }
        }
    }
    let mut found = Vec::new();
    walk(Path::new(ROOT), &mut found);
    found.retain(|file| file.extension().is_some_and(|extension| extension == ending));
    assert!(found.len() > 3, "files of type {ending}");
    found
}

fn name(file: &Path) -> String {
    file.strip_prefix(ROOT).unwrap().display().to_string()
}

fn none_of(complaints: Vec<String>) {
    assert!(complaints.is_empty(), "\n{}", complaints.join("\n"));
}

#[test]
fn lines_files_and_functions_are_short_enough_to_read() {
    let mut complaints = Vec::new();
    for file in files("rs") {
        let (name, text) = (name(&file), fs::read_to_string(&file).unwrap());
        let lines: Vec<&str> = text.lines().collect();
        if lines.len() > FILE_MAX {
            complaints.push(format!("{name}: {} lines: split it", lines.len()));
        }
        let tests = lines.iter().position(|line| line.starts_with("mod test"));
        let mut function = None;
        for (number, line) in (1..).zip(&lines) {
            // Code is rustfmt's business.
            let comment = line.trim_start().strip_prefix("//").filter(|text| !text.contains('|'));
            if comment.is_some() && line.chars().count() > LINE_MAX {
                complaints.push(format!("{name}:{number}: more than {LINE_MAX} characters"));
            }
            let indent = line.len() - line.trim_start().len();
            let words = line.trim_start().split(['(', '<', ' ']);
            let declares = words
                .clone()
                .take_while(|word| *word != "fn")
                .all(|word| ["pub", "super)", "crate)", "async", "const", "unsafe", "extern", "\"C\""].contains(&word));
            if declares
                && !line.ends_with(';')
                && let Some(named) = words.skip_while(|word| *word != "fn").nth(1)
            {
                function = Some((number, indent, named));
            }
            if let Some((begin, outer, named)) = function
                && indent == outer
                && line.trim_start() == "}"
            {
                let is_test = name.contains("test") || tests.is_some_and(|tests| number > tests);
                let long = LONG_FUNCTIONS
                    .iter()
                    .any(|(file, function, _)| (*file, *function) == (&*name, named));
                if number - begin > FUNCTION_MAX && !long && !is_test {
                    complaints.push(format!("{name}:{begin}: {named} has {} lines", number - begin + 1));
                }
                function = None;
            }
        }
    }
    none_of(complaints);
}

/// What follows each `crate::` in `code`: one name, or all that a list in braces contains.
fn names_in_crate(code: &str) -> impl Iterator<Item = &str> {
    code.split("crate::").skip(1).flat_map(|path| {
        let list = path.strip_prefix('{').and_then(|list| list.split(';').next());
        let paths = list.map_or(vec![path], |list| list.split(',').collect());
        paths.into_iter().filter_map(|path| words(path).next())
    })
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// The module that `crate::name` belongs to: `name` itself, or the one from which the crate's `root` re-exports it.
fn module_of<'a>(name: &'a str, root: &'a str) -> Option<&'a str> {
    let exports = root.split("\npub use ").skip(1);
    let mut exports = exports.filter_map(|export| export.split(';').next()?.split_once("::"));
    let named = exports.clone().find(|(_, items)| words(items).any(|item| item == name));
    let is_module = name.starts_with(|c: char| c.is_ascii_lowercase());
    match named {
        _ if root.contains(&format!("mod {name};")) => Some(name),
        Some((module, _)) => Some(module),
        None if is_module => Some(name),
        None => exports.find(|(_, items)| *items == "*").map(|(module, _)| module),
    }
}

/// The modules of the crate in this directory, and the others that each uses.
fn arrows(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let source = Path::new(ROOT).join(package).join("src");
    let root = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut arrows = BTreeMap::<String, BTreeSet<String>>::new();
    for file in files("rs").into_iter().filter(|file| file.starts_with(&source)) {
        let inside = file.strip_prefix(&source).unwrap().with_extension("");
        let mut parts = inside
            .components()
            .map(|part| part.as_os_str().to_string_lossy().into_owned());
        let room = parts.next().unwrap();
        if room == "lib" || room == "main" || parts.any(|part| part == "test") {
            continue;
        }
        let text = fs::read_to_string(&file).unwrap();
        let code = text.split("#[cfg(test)]\nmod ").next().unwrap();
        let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
        let code = code.collect::<Vec<_>>().join(
            "
",
        );
        let used = arrows.entry(room.clone()).or_default();
        for item in names_in_crate(&code) {
            let module = module_of(item, &root);
            let module = module.unwrap_or_else(|| panic!("{}: crate::{item} is in no module", name(&file)));
            used.insert(module.to_owned());
        }
        used.remove(&room);
    }
    arrows
}

#[test]
fn modules_use_only_lower_ones() {
    assert_eq!(arrows("src/protocol")["log"], BTreeSet::new(), "log/ uses none of them");
    assert!(
        !arrows("src/guest")["state"].contains("files"),
        "the pure state uses no files"
    );
    for package in [
        "src/protocol",
        "src/guest",
        "src/node",
        "machine",
        "machine/diskimage",
        "netbridge",
    ] {
        has_layers(arrows(package));
    }
}

fn has_layers(mut above: BTreeMap<String, BTreeSet<String>>) {
    let mut layer = 0;
    while !above.is_empty() {
        let free = above
            .iter()
            .filter(|(_, used)| used.iter().all(|room| !above.contains_key(room)));
        let free: Vec<String> = free.map(|(room, _)| room.clone()).collect();
        assert!(!free.is_empty(), "these use each other in a circle: {above:#?}");
        println!("layer {layer}: {}", free.join(", "));
        free.iter().for_each(|room| drop(above.remove(room)));
        layer += 1;
    }
}

#[test]
fn what_comments_and_documents_refer_to_exists() {
    let rules = fs::read_to_string(Path::new(ROOT).join("ARCHITECTURE.md")).unwrap();
    let mut complaints = Vec::new();
    for file in files("rs").into_iter().chain(files("md")).chain(files("toml")) {
        let (name, text) = (name(&file), fs::read_to_string(&file).unwrap());
        for (number, line) in (1..).zip(text.lines()) {
            let before = line.split(" of ARCHITECTURE.md").next().unwrap();
            if line.contains(" of ARCHITECTURE.md")
                && let Some(at) = before.rfind("rule")
            {
                let numbers = before[at..]
                    .split(|c: char| !c.is_ascii_digit())
                    .filter(|text| !text.is_empty());
                let unknown = numbers.filter(|number| !rules.contains(&format!("\n{number}. ")));
                complaints.extend(unknown.map(|rule| format!("{name}:{number}: there is no rule {rule}")));
            }
            for word in line.split('`').skip(1).step_by(2) {
                let tops = ["src/", "machine/", "nat/", "netbridge/", "tests/", "docs/", "systemd/"];
                let is_file = tops.iter().any(|top| word.starts_with(top));
                let is_path = word.chars().all(|c| c.is_ascii_alphanumeric() || "/_-.@".contains(c));
                // A guest's own files are named from its folder.
                if is_file && is_path && !name.starts_with("tests/guests") && !Path::new(ROOT).join(word).exists() {
                    complaints.push(format!("{name}:{number}: there is no {word}"));
                }
            }
        }
    }
    none_of(complaints);
}

/// The anchor that a heading gets.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}

#[test]
fn links_lead_somewhere() {
    let mut complaints = Vec::new();
    for file in files("md").iter().filter(|file| !name(file).contains("node_modules")) {
        let text = fs::read_to_string(file).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (path, wanted) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => file.clone(),
                path => file.parent().unwrap().join(path),
            };
            let has_heading = |text: String| text.lines().any(|line| line.starts_with('#') && anchor(line) == wanted);
            if !target.exists() || !wanted.is_empty() && !fs::read_to_string(&target).is_ok_and(has_heading) {
                complaints.push(format!("{}: there is no {link}", name(file)));
            }
        }
    }
    none_of(complaints);
}

/// `name = "1"      # why`; the parts of the project and test tools everybody knows need no reason.
#[test]
fn every_dependency_has_a_reason() {
    const KNOWN: [&str; 6] = ["serde", "serde_json", "tempfile", "thiserror", "toml", "tracing"];
    let manifest = fs::read_to_string(Path::new(ROOT).join("Cargo.toml")).unwrap();
    let (_, dependencies) = manifest.split_once("[workspace.dependencies]").unwrap();
    let dependencies = dependencies.split("\n[").next().unwrap();
    let lines = dependencies
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let bare = lines.filter(|line| !line.contains(" # ") && !line.contains("path = "));
    let unexplained = bare.filter(|line| !KNOWN.iter().any(|known| line.starts_with(&format!("{known} = "))));
    none_of(unexplained.map(|line| format!("Cargo.toml: why {line}?")).collect());
}
