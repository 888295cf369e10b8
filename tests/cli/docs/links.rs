//! Relative links and anchors resolve, and the index has every page.

use std::path::Path;

use super::{Page, root};

/// Returns the relative links of a page that lead to no file, or to no heading.
fn broken_links(page: &Page) -> Vec<&str> {
    let is_broken = |link: &&str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let has_anchor = |page: &Page| page.anchors.iter().any(|known| known == anchor);
        if file.is_empty() {
            return !has_anchor(page);
        }
        let target = page.path.with_file_name(file);
        !root().join(&target).exists() || !(anchor.is_empty() || has_anchor(&Page::read(target)))
    };
    let links = page.links.iter().map(String::as_str);
    let relative = links.filter(|link| !link.contains("://"));
    relative.filter(is_broken).collect()
}

#[test]
fn all_links_resolve() {
    let mut broken = Vec::new();
    for page in Page::all() {
        let links = broken_links(&page).into_iter();
        broken.extend(links.map(|link| format!("{}: {link}", page.path.display())));
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn the_index_and_the_readme_list_every_page() {
    let mut pages = Page::all();
    pages.retain(|page| page.path.starts_with("docs") && !page.path.ends_with("README.md"));
    // A newcomer would take this page for a guide to migrating from another store.
    let old = "migrating-from-f312b31.md";
    pages.retain(|page| !page.path.ends_with(old));
    let upgrading = Page::read("docs/upgrading.md");
    assert!(upgrading.links.iter().any(|link| link == old));
    assert!(!pages.is_empty());
    for index in ["docs/README.md", "README.md"] {
        let links = Page::read(index).links;
        let target = |link| Path::new(index).with_file_name(link);
        let listed: Vec<_> = links.iter().map(target).collect();
        let paths = pages.iter().map(|page| &page.path);
        let missing: Vec<_> = paths.filter(|path| !listed.contains(path)).collect();
        assert!(missing.is_empty(), "{index} does not list {missing:?}");
    }
}

#[test]
fn broken_links_are_found() {
    let text = "# If `finish` fails?\n\
        [a](#if-finish-fails) [b](../README.md#tour) [c](../tests) [d](https://example.org/#none)\n\
        `[e](code)` [f](#none) [g](../README.md#none) ![h](none.svg) [i][reference]\n\n\
        [reference]: none.md\n";
    let page = Page::parse("docs/new.md", text);
    let broken = ["#none", "../README.md#none", "none.svg", "none.md"];
    assert_eq!(broken_links(&page), broken);
}
