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
fn the_index_lists_every_page() {
    let links = Page::read("docs/README.md").links;
    let listed = Vec::from_iter(links.iter().map(|link| Path::new("docs").join(link)));
    let mut paths = Vec::from_iter(Page::all().into_iter().map(|page| page.path));
    paths.retain(|path| path.starts_with("docs") && !path.ends_with("README.md"));
    assert!(!paths.is_empty());
    paths.retain(|path| !listed.contains(path));
    assert!(paths.is_empty(), "the index does not list {paths:?}");
}

#[test]
fn broken_links_are_found() {
    let text = "# If `finish` fails?\n\
        [a](#if-finish-fails) [b](../README.md#limits) [c](../tests) [d](https://example.org/#none)\n\
        `[e](code)` [f](#none) [g](../README.md#none) ![h](none.svg) [i][reference]\n\n\
        [reference]: none.md\n";
    let page = Page::parse("docs/new.md", text);
    let broken = ["#none", "../README.md#none", "none.svg", "none.md"];
    assert_eq!(broken_links(&page), broken);
}
