//! The page: one HTML file with its script and style. `make web` builds it from `src/node/page`, and `build.rs` hands it to the
//! compiler.

use std::collections::BTreeMap;

use quorate_guest::settings::web::origin;

/// Empty if it was not built.
const PAGE: &str = include_str!(concat!(env!("OUT_DIR"), "/console.html"));

/// What is wrong if there is no page.
pub const MISSING: &str = "this program was built without the browser console's page";
/// What to do then.
pub const HOW_TO_BUILD: &str = "install npm, run `make web`, and build the program again";

/// Whether this program has the page.
#[must_use]
pub fn is_built() -> bool {
    PAGE.starts_with('<')
}

/// The page for nodes with these names and URLs; `None`: it was not built. A node that lies may have told them, so those are
/// left out that are not well-formed.
#[must_use]
pub fn for_nodes(urls: &BTreeMap<String, String>) -> Option<String> {
    is_built().then(|| fill(PAGE, urls))
}

fn fill(page: &str, urls: &BTreeMap<String, String>) -> String {
    let (mut nodes, mut sockets) = (Vec::new(), Vec::new());
    for (name, url) in urls {
        if let Some(url) = origin(url).filter(|_| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')) {
            nodes.push(format!("{name}={url}"));
            // A Content Security Policy cannot name an IPv6 address.
            sockets.push(if url.contains('[') {
                "wss:".to_owned()
            } else {
                url.replacen("https", "wss", 1)
            });
        }
    }
    page.replacen("@SOCKETS@", &sockets.join(" "), 1)
        .replacen("@NODES@", &nodes.join(" "), 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_cannot_put_markup_into_the_page() {
        let urls = [("a", "https://a:1"), ("\">", "https://b"), ("c", "https://c\">")];
        let urls = urls.map(|(name, url)| (name.to_owned(), url.to_owned())).into();
        assert_eq!(fill("@SOCKETS@; @NODES@", &urls), "wss://a:1; a=https://a:1");
    }
}
