//! Turns the paths, types and bounds in the JSON of rustdoc into source code.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value;

/// rustdoc names the module that defines a foreign item, which is often private. These are public. An item is
/// exported by the longest one that contains it, or by its crate.
const PUBLIC_MODULES: &[&str] = &[
    "futures::future",
    "rustls::client",
    "rustls::pki_types",
    "rustls::server",
    "serde::de",
    "serde::ser",
    "tarpc::client",
    "tarpc::client::stub",
    "tarpc::context",
    "tarpc::server",
    "tokio::io",
    "tokio::net",
    "tokio_util::codec",
];

/// Crates that users know by another name.
const FACADES: &[(&str, &str)] = &[
    ("alloc", "std"),
    ("core", "std"),
    ("futures_core", "futures"),
    ("rustls_pki_types", "rustls::pki_types"),
    ("serde_core", "serde"),
];

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the name and the content of an enum's variant.
pub fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|fields| fields.iter().next()) {
        Some((name, content)) => (name, content),
        None => (text(value), &Value::Null),
    }
}

pub fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(parts).join(separator)
}

/// Joins parts with commas between `open` and `close`. Without parts, the result is empty.
pub fn enclose(open: &str, parts: impl IntoIterator<Item = String>, close: &str) -> String {
    match join(parts, ", ") {
        parts if parts.is_empty() => parts,
        parts => format!("{open}{parts}{close}"),
    }
}

pub struct Crate<'a> {
    json: &'a Value,
    /// The items by their public paths.
    pub items: BTreeMap<String, &'a Value>,
    /// The dependencies that were named so far.
    pub exposed: RefCell<BTreeSet<String>>,
}

impl<'a> Crate<'a> {
    pub fn new(json: &'a Value) -> Self {
        let mut krate = Self {
            json,
            items: BTreeMap::new(),
            exposed: RefCell::default(),
        };
        krate.add_module("raftnode", &json["root"]);
        krate
    }

    pub fn item(&self, id: &Value) -> &'a Value {
        &self.json["index"][id.to_string()]
    }

    fn add_module(&mut self, module: &str, id: &Value) {
        for id in list(&self.item(id)["inner"]["module"]["items"]) {
            let item = self.item(id);
            let export = item["inner"].get("use").unwrap_or(item);
            if export["is_glob"] == true {
                self.add_module(module, &export["id"]);
            } else {
                let path = format!("{module}::{}", text(&export["name"]));
                self.add_module(&path, &export["id"]);
                self.items.insert(path, self.item(&export["id"]));
            }
        }
    }

    /// Returns the shortest public path of an item.
    pub fn name(&self, id: &Value) -> String {
        let own = self.items.iter().filter(|(_, item)| item["id"] == *id);
        if let Some((path, _)) = own.min_by_key(|(path, _)| path.len()) {
            return path.clone();
        }
        let mut parts: Vec<_> = list(&self.json["paths"][id.to_string()]["path"])
            .iter()
            .map(text)
            .collect();
        let name = parts[parts.len() - 1];
        if let Some((_, facade)) = FACADES.iter().find(|(name, _)| *name == parts[0]) {
            parts.splice(..1, facade.split("::"));
        }
        if parts[0] == "std" {
            return format!("std::{}::{name}", parts[1]);
        }
        if parts[0] != "raftnode" {
            self.exposed.borrow_mut().insert(parts[0].to_owned());
        }
        let path = parts.join("::");
        let module = PUBLIC_MODULES
            .iter()
            .rfind(|module| path.starts_with(&format!("{module}::")));
        format!("{}::{name}", module.unwrap_or(&parts[0]))
    }
}

/// The place where a type is written.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub krate: &'a Crate<'a>,
    /// Replaces `Self`.
    pub this: &'a str,
    /// Replaces elided lifetimes.
    pub elided: &'a str,
    /// Is appended to the bounds of each `impl Trait`.
    pub more_bounds: &'a str,
}

impl Scope<'_> {
    fn lifetime(self, name: &Value) -> String {
        name.as_str()
            .filter(|name| *name != "'_")
            .unwrap_or(self.elided)
            .to_owned()
    }

    pub fn ty(self, ty: &Value) -> String {
        match variant(ty) {
            ("", _) => "()".to_owned(),
            ("generic", name) if name == "Self" => self.this.to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("resolved_path", path) => self.path(path, Vec::new()),
            ("tuple", types) => format!("({})", enclose("", self.types(types), ",")),
            ("slice", ty) => format!("[{}]", self.ty(ty)),
            ("array", it) => format!("[{}; {}]", self.ty(&it["type"]), text(&it["len"])),
            ("impl_trait", bounds) => format!("(impl {}{})", self.bounds(bounds), self.more_bounds),
            ("dyn_trait", it) => {
                let traits = list(&it["traits"]).iter().map(|bound| self.bound(bound));
                format!(
                    "(dyn {})",
                    join(
                        traits.chain(it["lifetime"].as_str().map(str::to_owned)),
                        " + "
                    )
                )
            }
            ("borrowed_ref", it) => {
                let mutable = if it["is_mutable"] == true { "mut " } else { "" };
                format!(
                    "&{} {mutable}{}",
                    self.lifetime(&it["lifetime"]),
                    self.ty(&it["type"])
                )
            }
            ("function_pointer", it) => {
                let scope = Self {
                    elided: "'_",
                    ..self
                };
                let inputs = list(&it["sig"]["inputs"]).iter().map(|it| scope.ty(&it[1]));
                format!(
                    "fn({}) -> {}",
                    join(inputs, ", "),
                    scope.ty(&it["sig"]["output"])
                )
            }
            ("qualified_path", it) => {
                let (ty, name) = (self.ty(&it["self_type"]), text(&it["name"]));
                format!("<{ty} as {}>::{name}", self.path(&it["trait"], Vec::new()))
            }
            _ => panic!("unknown type: {ty}"),
        }
    }

    fn types(self, types: &Value) -> Vec<String> {
        list(types).iter().map(|ty| self.ty(ty)).collect()
    }

    /// Returns a path with its generic arguments, followed by `more`.
    pub fn path(self, path: &Value, more: Vec<String>) -> String {
        let name = self.krate.name(&path["id"]);
        let (kind, it) = variant(&path["args"]);
        if kind == "parenthesized" {
            return format!(
                "{name}({}) -> {}",
                self.types(&it["inputs"]).join(", "),
                self.ty(&it["output"])
            );
        }
        let arguments = list(&it["args"])
            .iter()
            .map(|argument| match variant(argument) {
                ("lifetime", name) => self.lifetime(name),
                ("type", ty) => self.ty(ty),
                _ => panic!("unknown argument: {argument}"),
            });
        let constraints = list(&it["constraints"])
            .iter()
            .map(|it| match variant(&it["binding"]) {
                ("equality", term) => format!("{} = {}", text(&it["name"]), self.ty(&term["type"])),
                (_, bounds) => format!("{}: {}", text(&it["name"]), self.bounds(bounds)),
            });
        name + &enclose("<", arguments.chain(constraints).chain(more), ">")
    }

    fn bound(self, bound: &Value) -> String {
        let lifetimes = list(&bound["generic_params"])
            .iter()
            .map(|it| text(&it["name"]).to_owned());
        let maybe = if bound["modifier"] == "maybe" {
            "?"
        } else {
            ""
        };
        enclose("for<", lifetimes, "> ") + maybe + &self.path(&bound["trait"], Vec::new())
    }

    pub fn bounds(self, bounds: &Value) -> String {
        let bounds = list(bounds).iter().map(|bound| match variant(bound) {
            ("trait_bound", bound) => self.bound(bound),
            ("outlives", name) => self.lifetime(name),
            (_, captures) => format!(
                "use<{}>",
                join(
                    list(captures)
                        .iter()
                        .map(|it| text(variant(it).1).to_owned()),
                    ", "
                )
            ),
        });
        join(bounds, " + ")
    }

    /// Returns `outer` with the generic parameters of an item.
    pub fn generics(self, outer: &Generics, item: &Value) -> Generics {
        let mut all = outer.clone();
        for parameter in list(&item["generics"]["params"]) {
            let name = text(&parameter["name"]).to_owned();
            match variant(&parameter["kind"]) {
                ("lifetime", _) => all.lifetimes.push(name),
                ("type", it) if it["is_synthetic"] == true => {}
                ("type", it) => {
                    if !list(&it["bounds"]).is_empty() {
                        all.bounds
                            .push(format!("{name}: {}", self.bounds(&it["bounds"])));
                    }
                    all.types.push(name);
                }
                _ => panic!("unknown parameter: {parameter}"),
            }
        }
        for predicate in list(&item["generics"]["where_predicates"]) {
            let it = predicate.get("bound_predicate").expect("a bound of a type");
            all.bounds.push(format!(
                "{}: {}",
                self.ty(&it["type"]),
                self.bounds(&it["bounds"])
            ));
        }
        all
    }
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generics {
    pub lifetimes: Vec<String>,
    pub types: Vec<String>,
    pub bounds: Vec<String>,
}

impl Generics {
    pub fn names(&self) -> String {
        enclose("<", self.lifetimes.iter().chain(&self.types).cloned(), ">")
    }

    pub fn function(&self, name: &str, inputs: &str, output: &str, body: &str) -> String {
        let bounds = enclose(" where ", self.bounds.clone(), "");
        format!(
            "fn {name}{}({inputs}) -> {output}{bounds} {{ {body} }}",
            self.names()
        )
    }
}
