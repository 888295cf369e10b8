//! YAML, with aliases and merge keys. Scalars are never resolved to types, so `no` stays `no`.
//!
//! Aliases share their nodes. Each node knows its expanded size, so a document that expands too much fails
//! before it yields a key.

use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
};

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::{MAX_DEPTH, Sink, invalid, join, too_deep};
use crate::{
    formats::Item,
    output::{Failure, text::quote},
};

/// The number of bytes that all aliases together may add.
const MAX_ALIAS_BYTES: usize = 16 << 20;

/// The size of a node without its text.
const NODE_BYTES: usize = 16;

struct Node {
    line: u64,
    /// The value of a node without children.
    text: String,
    /// The members of a mapping, or the numbered elements of a sequence.
    children: Vec<(String, Rc<Node>)>,
    kind: Kind,
    size: usize,
    height: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Scalar,
    /// `<<` without quotes.
    Merge,
    Sequence,
    Mapping,
}

pub(super) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    let mut loader = Loader {
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
        alias_bytes: 0,
    };
    while let Some(root) = loader.node(0)? {
        match root.kind {
            Kind::Mapping => flatten(None, &root, root.line, sink)?,
            Kind::Scalar if root.text.is_empty() => {}
            _ => return Err(invalid(root.line, "expected lines of `name: value`")),
        }
    }
    Ok(())
}

fn flatten(parent: Option<&str>, node: &Node, line: u64, sink: &mut Sink) -> Result<(), Failure> {
    for (name, child) in &node.children {
        // The target of an alias is further up.
        let (key, line) = (join(parent, name), line.max(child.line));
        match child.children.is_empty() {
            true => sink.item(Item::new(line, key, child.text.clone()))?,
            false => flatten(Some(&key), child, line, sink)?,
        }
    }
    Ok(())
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Rc<Node>>,
    alias_bytes: usize,
}

impl Loader<'_> {
    /// Returns the next node, or nothing at the end of a collection or of the input.
    fn node(&mut self, depth: usize) -> Result<Option<Rc<Node>>, Failure> {
        let (line, anchor, kind, text, children) = loop {
            let Some(next) = self.parser.next() else {
                return Ok(None);
            };
            let (event, span) =
                next.map_err(|error| invalid(error.marker().line() as u64, error.info()))?;
            let line = span.start.line() as u64;
            break match event {
                Event::SequenceEnd | Event::MappingEnd | Event::StreamEnd => return Ok(None),
                _ if depth > MAX_DEPTH => return Err(too_deep(line)),
                Event::Alias(anchor) => return self.alias(anchor, line, depth).map(Some),
                Event::Scalar(text, style, anchor, _) => {
                    let is_merge = style == ScalarStyle::Plain && text == "<<";
                    let kind = if is_merge { Kind::Merge } else { Kind::Scalar };
                    (line, anchor, kind, text.into_owned(), Vec::new())
                }
                Event::SequenceStart(anchor, _) => {
                    let mut elements = Vec::new();
                    while let Some(element) = self.node(depth + 1)? {
                        elements.push((elements.len().to_string(), element));
                    }
                    (line, anchor, Kind::Sequence, "[]".to_owned(), elements)
                }
                Event::MappingStart(anchor, _) => {
                    let members = self.members(depth + 1)?;
                    (line, anchor, Kind::Mapping, "{}".to_owned(), members)
                }
                _ => continue,
            };
        };
        let sizes = children.iter().map(|(name, it)| name.len() + it.size);
        let heights = children.iter().map(|(_, child)| child.height + 1);
        let node = Rc::new(Node {
            size: NODE_BYTES + text.len() + sizes.sum::<usize>(),
            height: heights.max().unwrap_or(0),
            line,
            text,
            children,
            kind,
        });
        if anchor != 0 {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        Ok(Some(node))
    }

    fn alias(&mut self, anchor: usize, line: u64, depth: usize) -> Result<Rc<Node>, Failure> {
        let node = self.anchors.get(&anchor);
        let node = node.ok_or_else(|| invalid(line, "an alias contains itself"))?;
        self.alias_bytes += node.size;
        if self.alias_bytes > MAX_ALIAS_BYTES {
            let most = MAX_ALIAS_BYTES >> 20;
            Err(invalid(line, format!("aliases add more than {most} MiB")))
        } else if depth + node.height > MAX_DEPTH {
            Err(too_deep(line))
        } else {
            Ok(Rc::clone(node))
        }
    }

    /// Reads a mapping. Its own members take precedence over merged ones.
    fn members(&mut self, depth: usize) -> Result<Vec<(String, Rc<Node>)>, Failure> {
        let (mut members, mut merged, mut names) = (Vec::new(), Vec::new(), HashSet::new());
        while let Some(name) = self.node(depth)? {
            let value = self.node(depth)?;
            let value = value.ok_or_else(|| invalid(name.line, "the value is missing"))?;
            match (name.kind, value.kind) {
                (Kind::Merge, Kind::Sequence) => {
                    merged.extend(value.children.iter().map(|(_, it)| Rc::clone(it)));
                }
                (Kind::Merge, _) => merged.push(value),
                (Kind::Scalar, _) if names.insert(name.text.clone()) => {
                    members.push((name.text.clone(), value));
                }
                (Kind::Scalar, _) => {
                    let message = format!("the name {} comes twice", quote(&name.text));
                    return Err(invalid(name.line, message));
                }
                _ => return Err(invalid(name.line, "a name must be text")),
            }
        }
        for mapping in merged {
            if mapping.kind != Kind::Mapping {
                return Err(invalid(mapping.line, "`<<` can only merge mappings"));
            }
            let all = mapping.children.iter();
            members.extend(all.filter(|(name, _)| names.insert(name.clone())).cloned());
        }
        Ok(members)
    }
}
