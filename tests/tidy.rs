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

/// What follows each `prefix` in `code`: one name, or the first name of each path in a list in braces.
fn names_after<'a>(prefix: &str, code: &'a str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for path in code.split(prefix).skip(1) {
        if path.starts_with('*') {
            names.push("*");
            continue;
        }
        let mut depth = 0;
        for part in path.split(',') {
            if depth <= 1 && !part.trim_start().starts_with('}') {
                names.extend(words(part).next());
            }
            if !path.starts_with('{') || part.contains(';') {
                break;
            }
            depth = depth + part.matches('{').count() - part.matches('}').count();
        }
    }
    names
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// A file's code without its comments and its inline tests.
fn code_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    let (mut code, mut previous, mut is_test) = (String::new(), "", false);
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        is_test |= ["#[cfg(test)]", "#[test]"].contains(&previous) && line.ends_with('{');
        if !is_test {
            code.extend(["\n", line]);
        }
        is_test &= line != "}";
        previous = line;
    }
    code
}

/// The name under which the items of `lib.rs` or `main.rs` count as one more module.
const CRATE_ROOT: &str = "crate root";

/// The module that `crate::name` belongs to: `name` itself, the crate's `root` if that defines it, or the one from which the
/// root imports it.
fn module_of<'a>(name: &'a str, root: &'a str) -> Option<&'a str> {
    const ITEMS: [&str; 7] = ["const", "enum", "fn", "static", "struct", "trait", "type"];
    let defines =
        |line: &str| (words(line).zip(words(line).skip(1))).any(|(kind, it)| ITEMS.contains(&kind) && it == name);
    let imports = ["\npub use ", "\npub(crate) use ", "\nuse "]
        .into_iter()
        .flat_map(|start| root.split(start).skip(1));
    let imports = imports.map(|import| import.trim_start_matches("crate::").trim_start_matches("self::"));
    let mut imports = imports.filter_map(|import| import.split(';').next()?.split_once([':', ' ']));
    let named = imports.clone().find(|(_, items)| words(items).any(|item| item == name));
    let is_module = name.starts_with(|c: char| c.is_ascii_lowercase());
    match named {
        _ if root.contains(&format!("mod {name};")) => Some(name),
        _ if name == "*" || root.lines().any(|line| !line.starts_with(' ') && defines(line)) => Some(CRATE_ROOT),
        Some((module, _)) => Some(module),
        None if is_module => Some(name),
        None => imports.find(|(_, items)| *items == ":*").map(|(module, _)| module),
    }
}

/// The modules that the items of a crate's `root` use. To declare or re-export a module is no use of it.
fn used_by_root(root: &str) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    let mut is_import = false;
    for line in root.lines() {
        is_import |= words(line).take(3).any(|word| word == "use") && !line.starts_with(' ');
        let is_item = |word: &&str| word.starts_with(char::is_uppercase) || line.contains(&format!("{word}("));
        let names = words(line).filter(|word| !is_import && (line.contains(&format!("{word}::")) || is_item(word)));
        used.extend(names.filter_map(|name| module_of(name, root)).map(str::to_owned));
        is_import &= !line.ends_with(';');
    }
    used.retain(|module| root.contains(&format!("mod {module};")));
    used
}

/// The modules of the crate in this directory, and the others that each uses.
fn arrows(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let source = Path::new(ROOT).join(package).join("src");
    let roots = ["lib.rs", "main.rs"].map(|root| source.join(root));
    let root = code_of(roots.iter().find(|root| root.exists()).unwrap());
    let mut arrows = BTreeMap::from([(CRATE_ROOT.to_owned(), used_by_root(&root))]);
    for file in files("rs").into_iter().filter(|file| file.starts_with(&source)) {
        let inside = file.strip_prefix(&source).unwrap().with_extension("");
        let path: Vec<&str> = inside
            .to_str()
            .unwrap()
            .split('/')
            .filter(|part| *part != "mod")
            .collect();
        if !root.contains(&format!("mod {};", path[0])) || path.contains(&"test") {
            continue;
        }
        let code = code_of(&file);
        let used = arrows.entry(path[0].to_owned()).or_default();
        for prefix in ["crate::", &"super::".repeat(path.len())] {
            for item in names_after(prefix, &code) {
                let module = module_of(item, &root);
                let module = module.unwrap_or_else(|| panic!("{}: {prefix}{item} is in no module", name(&file)));
                used.insert(module.to_owned());
            }
        }
        used.remove(path[0]);
    }
    arrows
}

/// The directories of the workspace's crates.
fn packages() -> Vec<String> {
    let manifest = fs::read_to_string(Path::new(ROOT).join("Cargo.toml")).unwrap();
    let (_, list) = manifest.split_once("\nmembers = [").unwrap();
    let listed = list.split(']').next().unwrap().split('"').skip(1).step_by(2);
    listed.chain(["."]).map(str::to_owned).collect()
}

#[test]
fn modules_use_only_lower_ones() {
    assert_eq!(arrows("src/protocol")["log"], BTreeSet::new(), "log/ uses none of them");
    assert!(
        !arrows("src/guest")["state"].contains("files"),
        "the pure state uses no files"
    );
    let mut complaints = Vec::new();
    for package in packages() {
        for (module, used) in circles(arrows(&package)) {
            complaints.push(format!("{package}: {module} is in a circle: it uses {used:?}"));
        }
    }
    none_of(complaints);
}

/// What remains of `arrows` without the modules above and below all circles.
fn circles(mut arrows: BTreeMap<String, BTreeSet<String>>) -> BTreeMap<String, BTreeSet<String>> {
    loop {
        let before = arrows.clone();
        arrows.retain(|module, used| {
            used.retain(|other| before.contains_key(other));
            !used.is_empty() && before.values().any(|used| used.contains(module))
        });
        if arrows == before {
            return arrows;
        }
    }
}

#[test]
fn a_circle_through_the_root_of_a_crate_is_found() {
    let root = "\nmod high;\nmod low;\npub use low::Low;\npub fn run() {\n    high::run();\n}";
    assert_eq!(
        names_after("super::", "use super::{low::{A, B}, run,\n};\nuse x;"),
        ["low", "run"]
    );
    assert_eq!(module_of("Low", root), Some("low"));
    assert_eq!(module_of("run", root), Some(CRATE_ROOT));
    let arrows = BTreeMap::from([
        (CRATE_ROOT.into(), used_by_root(root)),
        ("high".into(), [CRATE_ROOT.into(), "low".into()].into()),
        ("low".into(), [].into()),
    ]);
    assert!(circles(arrows).keys().eq([CRATE_ROOT, "high"]));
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
