//! YAML, with aliases and merge keys. Scalars keep their spelling, so `no` stays `no`.
//!
//! Aliases share their nodes. Each node knows its expanded size, so a document that expands too much fails
//! before it yields a key.

use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
};

use bytes::Bytes;
use granit_parser::{Event, Parser, ScalarStyle, StrInput, Tag, options};

use super::{
    CHOOSE, MAX_DEPTH, SPLIT, Sink, check_choice, invalid, names::Container, too_deep, twice,
};
use crate::{
    formats::{
        Item,
        shape::{self, NameKind},
    },
    output::{
        Failure,
        text::{from_base64, grouped},
    },
};

/// The number of bytes that all aliases together may add.
const MAX_ALIAS_BYTES: usize = 16 << 20;

/// The size of a node without its text.
const NODE_BYTES: usize = 16;

/// The maximum number of names and values. Each takes about 200 bytes.
const MAX_NODES: u64 = 3_000_000;

/// The tags of the standard.
const TAGS: &str = "str binary int float bool null timestamp seq map set omap pairs merge";

struct Node {
    /// The value of a node without children.
    text: Box<str>,
    /// The members of a mapping, or the numbered elements of a sequence.
    children: Vec<Child>,
    kind: Kind,
    size: usize,
    height: usize,
}

#[derive(Clone)]
struct Child {
    name: Rc<str>,
    /// An element has none.
    name_kind: Option<NameKind>,
    /// The line of the name, or of the element.
    line: u64,
    node: Rc<Node>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// A number, a boolean, a date or null.
    Literal,
    /// Base64 with the tag `!!binary`.
    Binary,
    /// `<<` without quotes and without the tag `!!str`.
    Merge,
    Sequence,
    Mapping,
}

/// Reads the `chosen` documents, of which a later one overrides an earlier one. Without a choice, reads all.
pub(super) fn read(text: &str, chosen: &[u32], sink: &mut Sink) -> Result<(), Failure> {
    // Most programs read the end of a file as libyaml does.
    let options = options! { block_scalar_eof_without_line_feed: true };
    let mut loader = Loader {
        parser: Parser::new_from_str_with_options(text, options),
        anchors: HashMap::new(),
        alias_bytes: 0,
        nodes: 0,
        is_chosen: true,
    };

    // Load all documents. `count` is the number of those that are not empty, and `roots` has the chosen ones.
    let (mut count, mut roots) = (0, Vec::new());
    loop {
        loader.is_chosen = chosen.is_empty() || chosen.contains(&(count + 1));
        let Some((line, root)) = loader.node(0)? else {
            break;
        };
        match root.kind {
            Kind::Text | Kind::Literal if root.text.is_empty() => continue,
            _ if !loader.is_chosen => {}
            Kind::Mapping => roots.push(root),
            _ => return Err(invalid(line, "expected lines of `name: value`")),
        }
        count += 1;
    }

    check_choice(count as usize, chosen)?;
    if !chosen.is_empty() {
        roots = Vec::from_iter(overlay(&roots));
    }

    let read = roots
        .iter()
        .try_for_each(|root| flatten(None, root, 0, sink));
    read.map_err(|failure| match failure.code() {
        "exists" if roots.len() > 1 => failure.with_hint(CHOOSE),
        _ => failure,
    })
}

fn flatten(parent: Option<&str>, node: &Node, line: u64, sink: &mut Sink) -> Result<(), Failure> {
    let mut container = Container::new(parent);
    for child in &node.children {
        // The target of an alias is further up.
        let (node, line) = (&child.node, line.max(child.line));
        let key = container.child(
            &child.name,
            child.name_kind,
            node.kind == Kind::Text,
            line,
            sink,
        )?;
        let value = match node.kind {
            _ if !node.children.is_empty() => {
                flatten(Some(&key), node, line, sink)?;
                continue;
            }
            Kind::Binary => from_base64(&String::from_iter(node.text.split_whitespace()))
                .ok_or_else(|| invalid(line, "the value of `!!binary` is not base64"))?
                .into(),
            _ => Bytes::from(node.text.to_string()),
        };
        let is_literal = matches!(node.kind, Kind::Literal | Kind::Sequence | Kind::Mapping);
        sink.item(Item::leaf(line, key, value, is_literal))?;
    }
    container.finish(sink)
}

/// Merges the mappings at the end of `layers`. Any other value replaces all before it, as a list does in Spring.
fn overlay(layers: &[Rc<Node>]) -> Option<Rc<Node>> {
    let last = layers.last()?;
    let mappings = layers.rsplit(|it| it.kind != Kind::Mapping).next()?;
    if mappings.len() < 2 {
        return Some(Rc::clone(last));
    }
    let mut members = HashMap::<_, (usize, &Child, Vec<_>)>::new();
    for (place, child) in mappings.iter().flat_map(|it| &it.children).enumerate() {
        let member = members
            .entry(&child.name)
            .or_insert((place, child, Vec::new()));
        member.1 = child;
        member.2.push(Rc::clone(&child.node));
    }
    let mut members = Vec::from_iter(members.into_values());
    members.sort_unstable_by_key(|(place, ..)| *place);
    let children = members.into_iter().filter_map(|(_, child, layers)| {
        // Each value keeps the line of its own document.
        let is_merged = layers.len() > 1 && child.node.kind == Kind::Mapping;
        Some(Child {
            name: Rc::clone(&child.name),
            name_kind: child.name_kind,
            line: if is_merged { 0 } else { child.line },
            node: overlay(&layers)?,
        })
    });
    Some(Rc::new(Node::new(
        Kind::Mapping,
        "{}".into(),
        children.collect(),
    )))
}

impl Node {
    fn new(kind: Kind, text: Box<str>, mut children: Vec<Child>) -> Self {
        children.shrink_to_fit();
        let sizes = children.iter().map(|it| it.name.len() + it.node.size);
        let heights = children.iter().map(|it| it.node.height + 1);
        Self {
            size: NODE_BYTES + text.len() + sizes.sum::<usize>(),
            height: heights.max().unwrap_or(0),
            text,
            children,
            kind,
        }
    }
}

struct Loader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Rc<Node>>,
    alias_bytes: usize,
    nodes: u64,
    /// Whether the current document is imported.
    is_chosen: bool,
}

impl Loader<'_> {
    /// Returns the next node and its line, or nothing at the end of a collection or of the input.
    fn node(&mut self, depth: usize) -> Result<Option<(u64, Rc<Node>)>, Failure> {
        // Skip events until one starts a node, or ends a collection or the input.
        let (line, anchor, node) = loop {
            let Some(next) = self.parser.next() else {
                return Ok(None);
            };
            let (event, span) =
                next.map_err(|error| {
                    let hint = "correct the line; a value needs quotes if it starts with a sign such as `@`, or contains `: `";
                    invalid(error.marker().line() as u64, error.info()).with_hint(hint)
                })?;
            let line = span.start.line() as u64;
            if event.is_node() {
                self.count(1, line)?;
            }

            let tag = tag_name(event.tag().filter(|_| self.is_chosen), line)?;
            break match event {
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } | Event::StreamEnd { .. } => {
                    return Ok(None);
                }
                _ if depth > MAX_DEPTH => return Err(too_deep(line)),
                Event::Alias { anchor_id, .. } => {
                    return Ok(Some((line, self.alias(anchor_id, line, depth)?)));
                }

                Event::Scalar {
                    value,
                    style,
                    anchor_id,
                    ..
                } => {
                    let is_plain = matches!(style, ScalarStyle::Plain { .. });
                    // The parser gives `~` for a value that is left out. Keep such a value empty, as it is in the file.
                    let text = if style.is_omitted() { "" } else { &*value };

                    let kind = match tag {
                        Some("binary") => Kind::Binary,
                        Some("str") => Kind::Text,
                        _ if is_plain && text == "<<" => Kind::Merge,
                        None if !is_plain && !style.is_omitted() => Kind::Text,
                        _ if shape::is_literal(text) => Kind::Literal,
                        _ => Kind::Text,
                    };
                    (line, anchor_id, Node::new(kind, text.into(), Vec::new()))
                }

                Event::SequenceStart { anchor_id, .. } => {
                    let mut elements = Vec::new();
                    while let Some((line, node)) = self.node(depth + 1)? {
                        let name = elements.len().to_string().into();
                        elements.push(Child {
                            name,
                            name_kind: None,
                            line,
                            node,
                        });
                    }
                    (
                        line,
                        anchor_id,
                        Node::new(Kind::Sequence, "[]".into(), elements),
                    )
                }

                Event::MappingStart { anchor_id, .. } => {
                    let members = self.members(depth + 1)?;
                    (
                        line,
                        anchor_id,
                        Node::new(Kind::Mapping, "{}".into(), members),
                    )
                }
                _ => continue,
            };
        };

        // Remember the node for later aliases. The id 0 means that it has no anchor.
        let node = Rc::new(node);
        if anchor != 0 {
            self.anchors.insert(anchor, Rc::clone(&node));
        }
        Ok(Some((line, node)))
    }

    fn count(&mut self, nodes: usize, line: u64) -> Result<(), Failure> {
        self.nodes += nodes as u64;
        if self.nodes > MAX_NODES {
            let message = format!("the limit is {} names and values", grouped(MAX_NODES));
            return Err(invalid(line, message).with_hint(SPLIT));
        }
        Ok(())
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
    fn members(&mut self, depth: usize) -> Result<Vec<Child>, Failure> {
        // Read the members, and set aside the mappings that `<<` merges.
        let (mut members, mut merged) = (Vec::<Child>::new(), Vec::new());
        let mut names = HashSet::new();
        while let Some((line, name)) = self.node(depth)? {
            let value = self.node(depth)?;
            let (_, node) = value.ok_or_else(|| invalid(line, "the value is missing"))?;
            match name.kind {
                Kind::Merge if node.kind == Kind::Sequence => {
                    merged.extend(node.children.iter().map(|it| (line, Rc::clone(&it.node))));
                }
                Kind::Merge => merged.push((line, node)),
                Kind::Text | Kind::Literal => {
                    // YAML 1.1 reads `y` and `n` as booleans, but nobody means that in a name. So treat them and the
                    // empty name as text.
                    let is_text =
                        name.kind == Kind::Text || ["", "y", "n", "Y", "N"].contains(&&*name.text);
                    let name_kind = Some(if is_text {
                        NameKind::Text
                    } else {
                        NameKind::Literal
                    });

                    let name = Rc::<str>::from(&*name.text);
                    if !names.insert(Rc::clone(&name)) && self.is_chosen {
                        let earlier = members.iter().find(|it| it.name == name);
                        return Err(twice(&name, line, earlier.map_or(line, |it| it.line)));
                    }
                    members.push(Child {
                        name,
                        name_kind,
                        line,
                        node,
                    });
                }
                _ if !self.is_chosen => {}
                _ => return Err(invalid(line, "a name must be text; is this a template?")),
            }
        }

        // Add the merged members whose names are still free. `origins` has the line of the `<<` that has brought each
        // name.
        let mut origins = HashMap::new();
        for (line, mapping) in merged {
            if mapping.kind != Kind::Mapping {
                return Err(invalid(line, "`<<` can only merge mappings"));
            }
            self.count(mapping.children.len(), line)?;

            for child in mapping
                .children
                .iter()
                .filter(|it| !names.contains(&it.name))
            {
                match origins.insert(Rc::clone(&child.name), line) {
                    None => members.push(child.clone()),
                    // Programs disagree on which of two `<<` wins, so refuse the name.
                    Some(earlier) if earlier != line => {
                        return Err(twice(&child.name, line, earlier));
                    }
                    // Within one `<<`, the first mapping wins.
                    Some(_) => {}
                }
            }
        }

        Ok(members)
    }
}

/// Returns the name of a standard tag.
///
/// # Errors
/// If only the program of the file knows its meaning, as for `!include`.
fn tag_name(tag: Option<&Tag>, line: u64) -> Result<Option<&'static str>, Failure> {
    let Some(tag) = tag else { return Ok(None) };
    let name = tag.suffix_in_namespace("tag:yaml.org,2002:");
    match TAGS.split(' ').find(|it| name.as_deref() == Some(it)) {
        known @ Some(_) => Ok(known),
        _ if tag.original() == "!" => Ok(Some("str")),
        _ => Err(invalid(
            line,
            "the value has a tag, which only its own program can resolve",
        )
        .with_hint("replace the value by what it stands for, or put it in quotes with its `!`")),
    }
}
