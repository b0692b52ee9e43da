//! Finds the mutation sites in a source file, and rewrites the file so that each mutant can be activated at run time. Line numbers are
//! preserved.
//!
//! All selected mutants are compiled into one copy of the core. A run without a mutant records, for each test and seed, which mutants would
//! change a value, and a mutant is tested only there. *Never reached* therefore means that no run executed the line, and *never made a
//! difference* means that the mutated line always gave the same value.
//!
//! Three kinds of code are not mutated: conditions for logs of earlier releases (`revision`), which the golden logs check; whether a
//! comparison of instants includes equality; and the guard's log messages.

use crate::hash::hash;
use anyhow::Context;
use proc_macro2::Span;
use std::collections::HashMap;
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{BinOp, Expr, Stmt, UnOp};

/// A possible change at one position in the source.
#[derive(Clone, Debug)]
pub(crate) struct MutationSite {
    /// The file's path, relative to the repository's root.
    pub(crate) file: String,
    /// The line number.
    pub(crate) line: usize,
    /// The function, with its type.
    pub(crate) function: String,
    /// The original code.
    pub(crate) original: String,
    /// The replacement.
    pub(crate) change: String,
    /// The index among identical mutants in the function.
    pub(crate) nth: usize,
}

impl MutationSite {
    /// Returns a key that identifies the mutant independently of its line number.
    pub(crate) fn key(&self) -> String {
        let nth = if self.nth == 0 { String::new() } else { format!(" #{}", self.nth + 1) };
        format!("{} | {} | {} -> {}{nth}", self.file, self.function, self.original, self.change)
    }

    /// Returns whether the file, the line, the ID or the key contains this text.
    pub(crate) fn matches(&self, text: &str) -> bool {
        format!("{}:{} {} {}", self.file, self.line, self.id(), self.key()).contains(text)
    }

    /// Returns a short hash of the key.
    pub(crate) fn id(&self) -> String {
        format!("{:08x}", hash(self.key().as_bytes()) >> 32)
    }
}

/// The context of a Boolean expression.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    /// The expression is the whole condition.
    Root,
    /// The expression is an operand of `&&`.
    And,
    /// The expression is an operand of `||`.
    Or,
    /// The enclosing expression is already mutated.
    Inner,
}

struct Edit {
    at: usize,
    /// The number of bytes that are replaced.
    gone: usize,
    text: String,
    /// Whether the edit closes a wrapper. At one position, closing edits precede opening edits, and the innermost closes first.
    closes: bool,
}

struct Finder<'a> {
    file: &'a str,
    text: &'a str,
    functions: Vec<String>,
    /// The local variables that have a constant value.
    constants: HashMap<String, bool>,
    edits: Vec<Edit>,
    places: &'a mut Vec<MutationSite>,
    equal: HashMap<String, usize>,
    is_selected: &'a dyn Fn(&MutationSite) -> bool,
}

/// Appends the selected mutation sites of a file to `places`, and returns the rewritten text. A mutant's number follows from its
/// site's index.
pub(crate) fn instrument(
    file: &str,
    text: &str,
    places: &mut Vec<MutationSite>,
    is_selected: &dyn Fn(&MutationSite) -> bool,
) -> anyhow::Result<String> {
    let tree = syn::parse_file(text).with_context(|| format!("could not parse {file}"))?;
    let (functions, constants) = (Vec::new(), HashMap::new());
    let mut finder = Finder {
        file,
        text,
        functions,
        constants,
        edits: Vec::new(),
        places,
        equal: HashMap::new(),
        is_selected,
    };
    finder.visit_file(&tree);
    Ok(finder.written())
}

fn squeezed(text: &str) -> String {
    let lines = text.lines().map(|l| l.split("//").next().unwrap_or(l));
    lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// The methods whose closure argument returns a Boolean.
const ASKED: &[&str] = &[
    "filter",
    "any",
    "all",
    "is_some_and",
    "is_none_or",
    "find",
    "position",
    "retain",
    "take_while",
    "skip_while",
    "partition",
    "is_ok_and",
    "rposition",
];
/// The methods that return a Boolean.
const ANSWERS: &[&str] = &[
    "any",
    "all",
    "is_some_and",
    "is_none_or",
    "is_some",
    "is_none",
    "is_ok",
    "is_err",
    "contains",
    "is_empty",
    "contains_key",
    "is_ok_and",
    "starts_with",
];

impl Finder<'_> {
    /// Recognizes expressions that are constant in production, where no bug is planted and records have the newest core revision.
    fn constant(&self, e: &Expr) -> Option<bool> {
        match e {
            Expr::Paren(p) => self.constant(&p.expr),
            Expr::Unary(u) if matches!(u.op, UnOp::Not(_)) => self.constant(&u.expr).map(|x| !x),
            Expr::Path(p) => self.constants.get(&p.path.get_ident()?.to_string()).copied(),
            Expr::Call(c) => match &*c.func {
                Expr::Path(p) if p.path.segments.last()?.ident == "planted" => Some(false),
                _ => None,
            },
            Expr::Binary(b) => {
                let of_revision = matches!(&*b.left, Expr::Field(f)
                    if matches!(&f.member, syn::Member::Named(name) if name == "revision"));
                let (left, right) = (self.constant(&b.left), self.constant(&b.right));
                match b.op {
                    BinOp::Ge(_) if of_revision => Some(true),
                    BinOp::Lt(_) | BinOp::Eq(_) if of_revision => Some(false),
                    BinOp::And(_) if left == Some(false) || right == Some(false) => Some(false),
                    BinOp::Or(_) if left == Some(true) || right == Some(true) => Some(true),
                    BinOp::And(_) | BinOp::Or(_) if left.is_some() && right.is_some() => left,
                    _ => None,
                }
            }
            _ => None,
        }
    }

    fn is_dead(&self, arm: &syn::Arm) -> bool {
        arm.guard.as_ref().is_some_and(|(_, guard)| self.constant(guard) == Some(false))
    }

    fn wrap(&mut self, span: Span, before: String, after: &str) {
        let range = span.byte_range();
        self.edits.push(Edit { at: range.start, gone: 0, text: before, closes: false });
        self.edits.push(Edit { at: range.end, gone: 0, text: after.to_owned(), closes: true });
    }

    /// Records a mutant, and returns its number.
    fn place(&mut self, span: Span, change: &str) -> Option<usize> {
        let original = squeezed(&self.text[span.byte_range()]);
        let function = self.functions.join("::");
        if function.is_empty() {
            return None;
        }
        let mut place = MutationSite {
            file: self.file.to_owned(),
            line: span.start().line,
            function,
            original,
            change: change.to_owned(),
            nth: 0,
        };
        let nth = self.equal.entry(place.key()).or_default();
        place.nth = *nth;
        *nth += 1;
        if !(self.is_selected)(&place) {
            return None;
        }
        self.places.push(place);
        // The number 0 means that no mutant is active.
        Some(self.places.len())
    }

    fn asks(&mut self, span: Span, change: &str, with: &str) {
        if let Some(n) = self.place(span, change) {
            self.wrap(span, format!("crate::mutation::{with}({n}, "), ")");
        }
    }

    /// Mutates a Boolean expression and its operands.
    fn truth(&mut self, e: &Expr, role: Role) {
        if self.constant(e).is_some() {
            return;
        }
        match e {
            Expr::Paren(inner) => return self.truth(&inner.expr, role),
            Expr::Binary(b) if matches!(b.op, BinOp::And(_) | BinOp::Or(_)) => {
                // An expression that is constant in production is not mutated.
                if self.constant(&b.left).is_some() {
                    return self.truth(&b.right, role);
                }
                if self.constant(&b.right).is_some() {
                    return self.truth(&b.left, role);
                }
                let own = if matches!(b.op, BinOp::And(_)) { Role::And } else { Role::Or };
                if has_let(e) {
                    if role == Role::Root {
                        self.never(e);
                    }
                } else if role != own {
                    self.value(e, role);
                }
                self.truth(&b.left, own);
                self.truth(&b.right, own);
                return;
            }
            Expr::Let(l) => {
                if role == Role::Root {
                    self.never(e);
                }
                return self.visit_expr(&l.expr);
            }
            Expr::Unary(u) if matches!(u.op, UnOp::Not(_)) => {
                self.value(e, role);
                return self.truth(&u.expr, Role::Inner);
            }
            Expr::If(i) => {
                self.truth(&i.cond, Role::Root);
                if self.constant(&i.cond) != Some(false) {
                    self.answer(&i.then_branch);
                }
                if let Some((_, other)) = &i.else_branch {
                    self.truth(other, Role::Root);
                }
                return;
            }
            Expr::Match(m) => {
                self.visit_expr(&m.expr);
                let live: Vec<_> = m.arms.iter().filter(|arm| !self.is_dead(arm)).collect();
                for arm in live {
                    if let Some((_, guard)) = &arm.guard {
                        self.truth(guard, Role::Root);
                    }
                    self.truth(&arm.body, Role::Root);
                }
                return;
            }
            Expr::Block(b) => return self.answer(&b.block),
            Expr::Return(_) | Expr::Macro(syn::ExprMacro { .. }) if !is_matches(e) => {
                return self.visit_expr(e);
            }
            Expr::Lit(syn::ExprLit { lit: syn::Lit::Bool(lit), .. }) => {
                let (change, with) = if lit.value { ("false", "no") } else { ("true", "yes") };
                if role != Role::Inner {
                    self.asks(e.span(), change, with);
                }
                return;
            }
            _ => self.value(e, role),
        }
        self.parts(e);
    }

    fn value(&mut self, e: &Expr, role: Role) {
        if matches!(role, Role::Root | Role::And) {
            self.asks(e.span(), "true", "yes");
        }
        if matches!(role, Role::Root | Role::Or) {
            self.asks(e.span(), "false", "no");
        }
    }

    /// Mutates a condition with a pattern so that it never matches.
    fn never(&mut self, e: &Expr) {
        if let Some(n) = self.place(e.span(), "false") {
            self.wrap(e.span(), String::new(), &format!(" && crate::mutation::runs({n})"));
        }
    }

    /// Mutates the parts of a Boolean expression that was already mutated as a whole.
    fn parts(&mut self, e: &Expr) {
        if let Expr::Binary(b) = e {
            let (with, other) = match b.op {
                BinOp::Lt(_) => ("lt", "<="),
                BinOp::Le(_) => ("le", "<"),
                BinOp::Gt(_) => ("gt", ">="),
                BinOp::Ge(_) => ("ge", ">"),
                _ => return visit::visit_expr(self, e),
            };
            if !is_of_instants(&self.text[e.span().byte_range()])
                && let Some(n) = self.place(e.span(), other)
            {
                self.wrap(e.span(), format!("crate::mutation::{with}({n}, &("), "))");
                let op = b.op.span().byte_range();
                self.edits.push(Edit {
                    at: op.start,
                    gone: op.len(),
                    text: "), &(".to_owned(),
                    closes: false,
                });
            }
        }
        self.inside(e);
    }

    /// Mutates a block that evaluates to a Boolean.
    fn answer(&mut self, block: &syn::Block) {
        for (i, stmt) in block.stmts.iter().enumerate() {
            match stmt {
                Stmt::Expr(e, None) if i + 1 == block.stmts.len() => self.truth(e, Role::Root),
                other => self.visit_stmt(other),
            }
        }
    }

    fn function(&mut self, name: String, sig: &syn::Signature, attrs: &[syn::Attribute], block: &syn::Block) {
        if is_left_out(attrs) || REPORTING_ONLY.contains(&name.as_str()) {
            return;
        }
        if let Some(c) = &sig.constness {
            let range = c.span.byte_range();
            self.edits.push(Edit { at: range.start, gone: range.len(), text: String::new(), closes: false });
        }
        self.functions.push(name);
        self.constants.clear();
        let returns_bool = matches!(&sig.output, syn::ReturnType::Type(_, t)
            if matches!(&**t, syn::Type::Path(p) if p.path.is_ident("bool")));
        if returns_bool {
            self.answer(block)
        } else {
            self.visit_block(block)
        }
        self.functions.pop();
    }

    /// Mutates the parts of an expression.
    fn inside(&mut self, e: &Expr) {
        if let Expr::MethodCall(call) = e {
            let name = call.method.to_string();
            if call.args.len() == 1 && matches!(name.as_str(), "max" | "min") {
                let other = if name == "max" { "min" } else { "max" };
                if let Some(n) = self.place(e.span(), other) {
                    self.wrap(e.span(), format!("crate::mutation::{name}({n}, "), "");
                    let (dot, paren) = (call.dot_token.span.byte_range().start, call.paren_token.span.open());
                    let end = paren.byte_range().end;
                    self.edits.push(Edit { at: dot, gone: end - dot, text: ", ".to_owned(), closes: false });
                }
            }
            self.visit_expr(&call.receiver);
            for arg in &call.args {
                match arg {
                    Expr::Closure(c) if ASKED.contains(&name.as_str()) => self.truth(&c.body, Role::Root),
                    other => self.visit_expr(other),
                }
            }
            return;
        }
        if let Expr::Call(call) = e
            && let Expr::Path(p) = &*call.func
            && p.path.is_ident("Some")
            && let Some(n) = self.place(e.span(), "None")
        {
            let range = p.span().byte_range();
            let text = format!("crate::mutation::some({n}, ");
            let gone = call.paren_token.span.open().byte_range().end - range.start;
            self.edits.push(Edit { at: range.start, gone, text, closes: false });
        }
        visit::visit_expr(self, e);
    }

    fn written(mut self) -> String {
        // The sort is stable. At one position, the outer wrapper opens first and the inner wrapper closes first.
        let mut closing: Vec<Edit> = Vec::new();
        let mut other: Vec<Edit> = Vec::new();
        for edit in self.edits.drain(..) {
            if edit.closes { closing.push(edit) } else { other.push(edit) }
        }
        closing.reverse();
        let mut all: Vec<Edit> = closing.into_iter().chain(other).collect();
        all.sort_by_key(|e| (e.at, !e.closes));
        let (mut out, mut at) = (String::new(), 0);
        for edit in all {
            if edit.at > at {
                out.push_str(&self.text[at..edit.at]);
                at = edit.at;
            }
            out.push_str(&edit.text);
            at = at.max(edit.at + edit.gone);
        }
        out.push_str(&self.text[at..]);
        out
    }
}

/// Functions that only report state, or that define what a checkpoint may omit.
const REPORTING_ONLY: &[&str] =
    &["name", "says", "fmt", "hash", "project", "shape", "never", "is_zero", "is_default"];

fn is_matches(e: &Expr) -> bool {
    matches!(e, Expr::Macro(m) if m.mac.path.is_ident("matches"))
}

fn has_let(e: &Expr) -> bool {
    match e {
        Expr::Let(_) => true,
        Expr::Binary(b) if matches!(b.op, BinOp::And(_)) => has_let(&b.left) || has_let(&b.right),
        _ => false,
    }
}

/// Returns whether a comparison is between instants. No rule may depend on one nanosecond, so `<` and `<=` are equivalent there.
fn is_of_instants(text: &str) -> bool {
    ["now", "until", "ends_at", "deadline", "nanos_since"].iter().any(|word| text.contains(word))
}

/// Recognizes tests and other code that no release contains.
fn is_left_out(attrs: &[syn::Attribute]) -> bool {
    attrs.iter().any(|a| match &a.meta {
        syn::Meta::List(l) if l.path.is_ident("cfg") => {
            let what = l.tokens.to_string();
            !what.starts_with("not") && (what.contains("test") || what.contains("planted-bugs"))
        }
        syn::Meta::Path(p) => p.is_ident("test"),
        _ => false,
    })
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        match item {
            syn::Item::Fn(f) => self.function(f.sig.ident.to_string(), &f.sig, &f.attrs, &f.block),
            syn::Item::Impl(i) if !is_left_out(&i.attrs) => {
                let of = squeezed(&self.text[i.self_ty.span().byte_range()]);
                self.functions.push(of.split('<').next().unwrap_or(&of).to_owned());
                visit::visit_item_impl(self, i);
                self.functions.pop();
            }
            syn::Item::Mod(m) if !is_left_out(&m.attrs) => visit::visit_item_mod(self, m),
            _ => {}
        }
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        if let syn::ImplItem::Fn(f) = item {
            self.function(f.sig.ident.to_string(), &f.sig, &f.attrs, &f.block);
        }
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        if let (syn::Pat::Ident(name), Some(init)) = (&local.pat, &local.init)
            && let Some(value) = self.constant(&init.expr)
        {
            self.constants.insert(name.ident.to_string(), value);
        }
        visit::visit_local(self, local);
    }

    fn visit_stmt(&mut self, stmt: &'ast Stmt) {
        if let Stmt::Expr(e, Some(semi)) = stmt {
            let assigns = matches!(e, Expr::Binary(b) if matches!(b.op, BinOp::AddAssign(_) | BinOp::SubAssign(_)
                | BinOp::BitOrAssign(_) | BinOp::BitAndAssign(_)));
            if (assigns || matches!(e, Expr::Assign(_) | Expr::MethodCall(_) | Expr::Call(_)))
                && !["Action::Log(", ".reserve("]
                    .iter()
                    .any(|reported| self.text[e.span().byte_range()].contains(reported))
                && let Some(n) = self.place(e.span(), "left out")
            {
                let range = e.span().byte_range().start..semi.span.byte_range().end;
                let text = format!("if crate::mutation::runs({n}) {{ ");
                self.edits.push(Edit { at: range.start, gone: 0, text, closes: false });
                self.edits.push(Edit { at: range.end, gone: 0, text: " }".to_owned(), closes: true });
            }
            return match e {
                Expr::MethodCall(_) | Expr::Call(_) => self.inside(e),
                _ => self.visit_expr(e),
            };
        }
        visit::visit_stmt(self, stmt);
    }

    fn visit_expr(&mut self, e: &'ast Expr) {
        match e {
            Expr::If(i) => {
                match self.constant(&i.cond) {
                    Some(false) => {}
                    _ => {
                        self.truth(&i.cond, Role::Root);
                        self.visit_block(&i.then_branch);
                    }
                }
                if let Some((_, other)) = &i.else_branch
                    && self.constant(&i.cond) != Some(true)
                {
                    self.visit_expr(other);
                }
            }
            Expr::While(w) => {
                // A loop whose condition is always true would never end.
                self.truth(&w.cond, Role::Or);
                self.visit_block(&w.body);
            }
            Expr::Match(m) => {
                self.visit_expr(&m.expr);
                let live: Vec<_> = m.arms.iter().filter(|arm| !self.is_dead(arm)).collect();
                let bodies: Vec<_> =
                    live.iter().map(|arm| squeezed(&self.text[arm.body.span().byte_range()])).collect();
                let named = live.iter().all(|arm| matches!(&*arm.body, Expr::Path(_)));
                for (i, arm) in live.iter().enumerate() {
                    if let Some((_, guard)) = &arm.guard {
                        self.truth(guard, Role::Root);
                    }
                    let another = bodies[i..].iter().chain(&bodies).find(|body| **body != bodies[i]);
                    if named && let Some(another) = another {
                        if let Some(n) = self.place(arm.body.span(), another) {
                            let after = format!(", {another})");
                            self.wrap(arm.body.span(), format!("crate::mutation::pick({n}, "), &after);
                        }
                    } else {
                        self.visit_expr(&arm.body);
                    }
                }
            }
            Expr::Binary(b)
                if matches!(
                    b.op,
                    BinOp::And(_)
                        | BinOp::Or(_)
                        | BinOp::Lt(_)
                        | BinOp::Le(_)
                        | BinOp::Gt(_)
                        | BinOp::Ge(_)
                        | BinOp::Eq(_)
                        | BinOp::Ne(_)
                ) =>
            {
                self.truth(e, Role::Root);
            }
            Expr::Unary(u) if matches!(u.op, UnOp::Not(_)) => self.truth(e, Role::Root),
            Expr::MethodCall(call) if ANSWERS.iter().any(|a| call.method == a) => self.truth(e, Role::Root),
            Expr::Macro(_) if is_matches(e) => self.truth(e, Role::Root),
            _ => self.inside(e),
        }
    }
}
