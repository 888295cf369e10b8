//! TOML. Numbers and dates are copied from the text, so they keep their spelling.

use std::ops::Range;

use toml::de::{DeTable, DeValue};
use toml_parser::{Source, lexer::TokenKind};

use super::{SPLIT, Sink, invalid, join, lines};
use crate::{
    formats::{Item, shape},
    output::Failure,
};

/// The memory that the parser may take.
const MAX_TREE_BYTES: usize = 768 << 20;

/// The memory that the parser takes for a token, and for one that may start a table.
const TOKEN_BYTES: usize = 100;
const TABLE_BYTES: usize = 1200;

/// A value in the document.
struct Node<'a> {
    /// The index of its table or array.
    parent: Option<usize>,
    name: Name<'a>,
    value: &'a DeValue<'a>,
    span: Range<usize>,
}

enum Name<'a> {
    Key(&'a str),
    Index(usize),
}

pub(super) fn read(text: &str, sink: &mut Sink) -> Result<(), Failure> {
    let text = text.replace("\r\n", "\n");
    check_size(&text)?;
    // The parser limits the nesting.
    let table = DeTable::parse(&text).map_err(|error| {
        let start = error.span().unwrap_or_default().start;
        invalid(line(&text, start), error.message())
    })?;

    let nodes = nodes(table.get_ref());
    let mut values: Vec<_> = nodes
        .iter()
        .filter_map(|node| Some((node, typed(node, &text)?)))
        .collect();
    values.sort_by_key(|(node, _)| node.span.start);
    let (mut line, mut counted) = (1, 0);
    for (node, value) in values {
        line += lines::ends(&text[counted..node.span.start]);
        counted = node.span.start;
        let is_literal = !matches!(node.value, DeValue::String(_))
            && (shape::is_literal(value) || shape::is_empty_container(value.as_bytes()));
        if let Some(array) = outermost_array(node, &nodes) {
            sink.enter_list((key(array, &nodes, line)? + "/").as_bytes());
        }
        sink.item(Item::leaf(
            line,
            key(node, &nodes, line)?,
            value.to_owned(),
            is_literal,
        ))?;
    }
    Ok(())
}

pub(super) fn is_valid(text: &str) -> bool {
    check_size(text).is_ok() && DeTable::parse(text).is_ok()
}

/// Rejects a text whose tree would be too large. The parser has no such limit.
fn check_size(text: &str) -> Result<(), Failure> {
    let mut bytes = 0;
    for token in Source::new(text).lex() {
        bytes += match token.kind() {
            TokenKind::Dot | TokenKind::LeftSquareBracket | TokenKind::LeftCurlyBracket => {
                TABLE_BYTES
            }
            _ => TOKEN_BYTES,
        };
        if bytes > MAX_TREE_BYTES {
            let most = MAX_TREE_BYTES >> 20;
            let message = format!("the tables and values exceed the limit of {most} MiB of memory");
            return Err(invalid(line(text, token.span().start()), message).with_hint(SPLIT));
        }
    }
    Ok(())
}

fn line(text: &str, offset: usize) -> u64 {
    lines::ends(text.get(..offset).unwrap_or(text)) + 1
}

/// Returns all values, each after its parent.
fn nodes<'a>(root: &'a DeTable<'a>) -> Vec<Node<'a>> {
    let members = |parent, table: &'a DeTable<'a>| {
        table.iter().map(move |(name, value)| Node {
            parent,
            name: Name::Key(name.get_ref()),
            value: value.get_ref(),
            span: value.span(),
        })
    };
    let mut nodes: Vec<_> = members(None, root).collect();
    let mut next = 0;
    while let Some(value) = nodes.get(next).map(|node| node.value) {
        match value {
            DeValue::Table(table) => nodes.extend(members(Some(next), table)),
            DeValue::Array(array) => {
                nodes.extend(array.iter().enumerate().map(|(index, value)| Node {
                    parent: Some(next),
                    name: Name::Index(index),
                    value: value.get_ref(),
                    span: value.span(),
                }))
            }
            _ => {}
        }
        next += 1;
    }
    nodes
}

/// Returns the value of a node without children.
fn typed<'a>(node: &Node<'a>, text: &'a str) -> Option<&'a str> {
    match node.value {
        DeValue::Table(table) => table.is_empty().then_some("{}"),
        DeValue::Array(array) => array.is_empty().then_some("[]"),
        DeValue::String(string) => Some(string),
        _ => text.get(node.span.clone()),
    }
}

/// Returns the outermost array that has a node.
fn outermost_array<'n, 'a>(node: &Node, nodes: &'n [Node<'a>]) -> Option<&'n Node<'a>> {
    let parent = &nodes[node.parent?];
    let is_element = matches!(node.name, Name::Index(_));
    outermost_array(parent, nodes).or(is_element.then_some(parent))
}

fn key(node: &Node, nodes: &[Node], line: u64) -> Result<String, Failure> {
    let parent = node.parent.map(|parent| key(&nodes[parent], nodes, line));
    let parent = parent.transpose()?;
    match node.name {
        Name::Key(name) => join(parent.as_deref(), name, line),
        Name::Index(index) => join(parent.as_deref(), &index.to_string(), line),
    }
}
