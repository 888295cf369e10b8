//! The manual: its examples run as written, its links resolve, and its generated pages are current.
//! The same runner runs the [`scripts`].

mod examples;
mod links;
mod reference;
mod scripts;
mod shell;

use std::{
    fs,
    path::{Path, PathBuf},
};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

/// Returns the root of the repository.
fn root() -> &'static Path {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("parent directory")
}

/// A fenced block of code.
struct Block {
    language: String,
    /// The number of its first line in the file.
    line: usize,
    text: String,
}

/// A Markdown file.
#[derive(Default)]
struct Page {
    /// Relative to the root.
    path: PathBuf,
    blocks: Vec<Block>,
    /// The destinations of its links and pictures.
    links: Vec<String>,
    anchors: Vec<String>,
}

impl Page {
    /// Reads all Markdown files of the repository.
    fn all() -> Vec<Self> {
        let mut pages = Vec::new();
        let mut directories = vec![root().to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).expect("directory") {
                let entry = entry.expect("directory entry");
                let (path, name) = (entry.path(), entry.file_name());
                let name = name.to_string_lossy();
                if name.starts_with('.') || name == "target" || name == "node_modules" {
                    continue;
                }
                if entry.file_type().expect("file type").is_dir() {
                    directories.push(path);
                } else if name.ends_with(".md") {
                    pages.push(Self::read(path.strip_prefix(root()).expect("in the root")));
                }
            }
        }
        pages.sort_by(|a, b| a.path.cmp(&b.path));
        pages
    }

    fn read(path: impl AsRef<Path>) -> Self {
        let text = fs::read_to_string(root().join(&path)).expect("Markdown file");
        Self::parse(path, &text)
    }

    fn parse(path: impl AsRef<Path>, markdown: &str) -> Self {
        let mut page = Self {
            path: path.as_ref().to_owned(),
            ..Self::default()
        };
        // The text since the start of the latest heading or block.
        let mut text = String::new();
        let mut language = String::new();
        for (event, range) in Parser::new_ext(markdown, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::Start(Tag::CodeBlock(kind)) => {
                    text.clear();
                    language = match kind {
                        CodeBlockKind::Fenced(language) => language.into_string(),
                        CodeBlockKind::Indented => String::new(),
                    };
                }
                Event::Text(part) | Event::Code(part) => text.push_str(&part),
                Event::End(TagEnd::Heading(_)) => page.anchors.push(anchor(&text)),
                Event::End(TagEnd::CodeBlock) => page.blocks.push(Block {
                    language: language.clone(),
                    line: markdown[..range.start].matches('\n').count() + 2,
                    text: text.clone(),
                }),
                _ => {}
            }
        }
        page
    }
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || it == '-' || it == '_');
    anchor
}
