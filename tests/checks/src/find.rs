//! Finds the conditions in a source file that may be checks.
//!
//! A condition counts if it decides whether a function goes on, or if it is one of several that must hold:
//!
//! - the condition of an `if` or of a guard, if one of its branches leaves or fails;
//! - the value of a `match` on `true` and `false`;
//! - an operand of `&&`;
//! - a predicate of `filter`, `is_some_and`, `wait_for` and the like, and the receiver of `then`.
//!
//! Each operand of `&&` and `||` is a separate condition. Patterns, `?`, `is_ok()` and `is_err()` do not count, because
//! they only pass on what another function has decided. Macros and tests are not searched.

use std::{collections::BTreeMap, ops::Range};

use syn::{
    Arm, Attribute, BinOp, Block, Expr, Lit, Pat, Signature, Stmt,
    spanned::Spanned,
    visit::{self, Visit},
};

/// The methods whose closure decides whether a value is good enough.
const PREDICATES: [&str; 5] = [
    "filter",
    "is_none_or",
    "is_ok_and",
    "is_some_and",
    "wait_for",
];

/// An expression that is true or false.
pub(crate) struct Condition {
    pub(crate) function: String,
    pub(crate) line: usize,
    pub(crate) bytes: Range<usize>,
}

/// Returns the conditions in the order of the source. One may contain others, in a closure.
pub(crate) fn conditions(source: &str) -> syn::Result<Vec<Condition>> {
    let mut finder = Finder::default();
    finder.visit_file(&syn::parse_file(source)?);
    Ok(finder.found.into_values().collect())
}

#[derive(Default)]
struct Finder {
    /// The function that is being searched. Constants are outside of all.
    function: Option<String>,
    /// The conditions by their first and last byte, because several rules can find the same one.
    found: BTreeMap<(usize, usize), Condition>,
}

impl Finder {
    /// Notes each operand of a condition.
    fn add(&mut self, condition: &Expr) {
        match condition {
            Expr::Binary(both) if matches!(both.op, BinOp::And(_) | BinOp::Or(_)) => {
                self.add(&both.left);
                self.add(&both.right);
            }
            Expr::Paren(inner) => self.add(&inner.expr),
            Expr::Unary(negated) => self.add(&negated.expr),
            Expr::Block(inner) => {
                if let Some(Stmt::Expr(value, None)) = inner.block.stmts.last() {
                    self.add(value);
                }
            }
            Expr::Let(_) => {}
            Expr::MethodCall(call) if call.method == "is_ok" || call.method == "is_err" => {}
            // The predicate inside is the check.
            Expr::MethodCall(call) if PREDICATES.iter().any(|it| call.method == it) => {}
            _ => self.add_operand(condition),
        }
    }

    fn add_operand(&mut self, operand: &Expr) {
        let Some(function) = self.function.clone() else {
            return;
        };

        let (line, bytes) = (operand.span().start().line, operand.span().byte_range());
        let place = (bytes.start, bytes.end);
        let condition = Condition {
            function,
            line,
            bytes,
        };
        self.found.insert(place, condition);
    }

    fn search_function(&mut self, attributes: &[Attribute], signature: &Signature, body: &Block) {
        if is_optional(attributes) || signature.constness.is_some() {
            return;
        }

        let outer = self.function.replace(signature.ident.to_string());
        self.visit_block(body);
        self.function = outer;
    }
}

/// Returns whether only some builds have an item, as with tests and deliberate bugs.
fn is_optional(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|it| it.path().is_ident("cfg"))
}

/// Returns whether a branch leaves its function or loop, or has an error as its value.
fn stops(branch: &Expr) -> bool {
    match branch {
        Expr::Return(_) | Expr::Continue(_) | Expr::Break(_) => true,
        Expr::Call(call) => matches!(&*call.func, Expr::Path(it) if it.path.is_ident("Err")),
        Expr::Block(inner) => block_stops(&inner.block),
        _ => false,
    }
}

fn block_stops(block: &Block) -> bool {
    matches!(block.stmts.last(), Some(Stmt::Expr(last, _)) if stops(last))
}

impl<'a> Visit<'a> for Finder {
    fn visit_item_mod(&mut self, module: &'a syn::ItemMod) {
        if !is_optional(&module.attrs) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_impl(&mut self, methods: &'a syn::ItemImpl) {
        if !is_optional(&methods.attrs) {
            visit::visit_item_impl(self, methods);
        }
    }

    fn visit_item_fn(&mut self, function: &'a syn::ItemFn) {
        self.search_function(&function.attrs, &function.sig, &function.block);
    }

    fn visit_impl_item_fn(&mut self, method: &'a syn::ImplItemFn) {
        self.search_function(&method.attrs, &method.sig, &method.block);
    }

    fn visit_local(&mut self, binding: &'a syn::Local) {
        if !is_optional(&binding.attrs) {
            visit::visit_local(self, binding);
        }
    }

    fn visit_expr_if(&mut self, choice: &'a syn::ExprIf) {
        if is_optional(&choice.attrs) {
            return;
        }

        let otherwise = choice.else_branch.as_ref();
        if block_stops(&choice.then_branch) || otherwise.is_some_and(|(_, branch)| stops(branch)) {
            self.add(&choice.cond);
        }
        visit::visit_expr_if(self, choice);
    }

    fn visit_expr_match(&mut self, choice: &'a syn::ExprMatch) {
        let is_bool =
            |arm: &Arm| matches!(&arm.pat, Pat::Lit(it) if matches!(it.lit, Lit::Bool(_)));
        if choice.arms.iter().any(is_bool) {
            self.add(&choice.expr);
        }

        if choice.arms.iter().any(|arm| stops(&arm.body)) {
            for (_, guard) in choice.arms.iter().filter_map(|arm| arm.guard.as_ref()) {
                self.add(guard);
            }
        }
        visit::visit_expr_match(self, choice);
    }

    fn visit_expr_binary(&mut self, both: &'a syn::ExprBinary) {
        if matches!(both.op, BinOp::And(_)) {
            self.add(&both.left);
            self.add(&both.right);
        }
        visit::visit_expr_binary(self, both);
    }

    fn visit_expr_method_call(&mut self, call: &'a syn::ExprMethodCall) {
        if call.method == "then" || call.method == "then_some" {
            self.add(&call.receiver);
        } else if let Some(Expr::Closure(predicate)) = call.args.first()
            && PREDICATES.iter().any(|it| call.method == it)
        {
            self.add(&predicate.body);
        }
        visit::visit_expr_method_call(self, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(source: &str) -> Vec<&str> {
        let found = conditions(source).unwrap().into_iter();
        found.map(|it| &source[it.bytes]).collect()
    }

    #[test]
    fn each_operand_of_a_refusal_is_a_condition() {
        let source = "fn f() { if a || !(b && c < 1) { return; } if d { 1 } else { Err(()) } }";
        assert_eq!(texts(source), ["a", "b", "c < 1", "d"]);
    }

    #[test]
    fn requirements_are_conditions_wherever_they_stand() {
        let source = "fn f() { let ok = a && x.is_some_and(|it| it > 1); b.then(g); }";
        assert_eq!(texts(source), ["a", "it > 1", "b"]);
    }

    #[test]
    fn other_branches_and_tests_have_no_conditions() {
        let source = "
            fn f() { if a { g() } if let Some(_) = b { return } if c.is_err() { return } }
            const C: bool = d && e;
            #[cfg(test)] mod tests { fn f() { if a { return } } }";
        assert_eq!(texts(source), [""; 0]);
    }
}
