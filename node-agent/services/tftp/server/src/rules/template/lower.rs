//! Writes a template's syntax tree as a template for the engine, in which operators have Python's meaning. Pure.
//!
//! The engine has no hook for operators. Those that differ from Python's therefore become calls of the filters in
//! [`operators`](super::operators), which decide on the values. The tree has no parentheses or spaces, so spelling cannot
//! matter. Every statement and operand keeps its line number.

use std::collections::BTreeSet;

use minijinja::Value;
use minijinja::machinery::Span;
use minijinja::machinery::ast::{
    BinOp, BinOpKind, Call, CallArg, Compare, CompareOpKind, Expr, ForLoop, IfCond, Include, Macro, Slice,
    Stmt, UnaryOpKind,
};

/// A template for the engine, and what it refers to. The engine must not remove any whitespace from it.
#[derive(Debug, Default)]
pub(super) struct Lowered {
    pub(super) text: String,
    /// The names that the template includes, imports or extends, unless it computes them.
    pub(super) includes: Vec<String>,
    /// For each name that it computes: the constant texts at its start and its end.
    pub(super) computed_includes: Vec<(String, String)>,
    /// The filters that it uses, each with its line.
    pub(super) filters: Vec<(String, usize)>,
    /// Its attributes and constant keys, which may name columns. Those of `request` are left out.
    pub(super) fields: BTreeSet<String>,
    /// The number of line breaks in `text`.
    breaks: usize,
}

/// How tightly the written form of an expression binds. Only needed parentheses are written, because the engine limits
/// their depth far more than the length of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Binding {
    Condition,
    Or,
    And,
    Not,
    Sum,
    Product,
    Power,
    Filter,
    Negation,
    Postfix,
}

pub(super) fn lower(template: &Stmt<'_>) -> Lowered {
    let mut lowered = Lowered::default();
    lowered.statement(template);
    lowered
}

impl Lowered {
    fn write(&mut self, text: &str) -> &mut Self {
        self.text.push_str(text);
        self
    }

    /// Continues in the line where `span` starts. Inside a tag, line breaks have no effect.
    fn go_to(&mut self, span: Span) -> &mut Self {
        while self.breaks + 1 < usize::from(span.start_line) {
            self.text.push('\n');
            self.breaks += 1;
        }
        self
    }

    /// Writes `start` in the line where `span` starts. Between tags, a comment holds the line breaks.
    fn open(&mut self, span: Span, start: &str) -> &mut Self {
        if self.breaks + 1 < usize::from(span.start_line) {
            self.write("{# ").go_to(span).write(" #}");
        }
        self.write(start)
    }

    /// Closes a tag, and writes the statements up to the tag `end`.
    fn body(&mut self, body: &[Stmt<'_>], end: &str) -> &mut Self {
        self.write(" %}");
        for statement in body {
            self.statement(statement);
        }
        self.write(end)
    }

    fn each<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        write: fn(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        for (index, item) in items.into_iter().enumerate() {
            write(self.write(if index == 0 { "" } else { ", " }), item);
        }
        self
    }

    fn statement(&mut self, statement: &Stmt<'_>) -> &mut Self {
        match statement {
            Stmt::Template(node) => node.children.iter().fold(self, Self::statement),
            Stmt::EmitRaw(node) => self.raw(node.raw),
            Stmt::EmitExpr(node) => self.open(node.span(), "{{ ").any(&node.expr).write(" }}"),
            Stmt::ForLoop(node) => self.open(node.span(), "{% for ").for_loop(node),
            Stmt::IfCond(node) => self.open(node.span(), "{% if ").branches(node),
            Stmt::WithBlock(node) => self
                .open(node.span(), "{% with ")
                .each(&node.assignments, |this, (target, value)| {
                    this.target(target).write(" = ").any(value)
                })
                .body(&node.body, "{% endwith %}"),
            Stmt::Set(node) => {
                self.open(node.span(), "{% set ").target(&node.target);
                self.write(" = ").any(&node.expr).write(" %}")
            }
            Stmt::SetBlock(node) => {
                self.open(node.span(), "{% set ").target(&node.target);
                self.optional("|", node.filter.as_ref())
                    .body(&node.body, "{% endset %}")
            }
            Stmt::AutoEscape(node) => {
                self.open(node.span(), "{% autoescape ").any(&node.enabled);
                self.body(&node.body, "{% endautoescape %}")
            }
            Stmt::FilterBlock(node) => {
                self.open(node.span(), "{% filter ").any(&node.filter);
                self.body(&node.body, "{% endfilter %}")
            }
            Stmt::Block(node) => {
                self.open(node.span(), "{% block ").write(node.name);
                self.write(if node.required { " required" } else { "" })
                    .body(&node.body, "{% endblock %}")
            }
            Stmt::Import(node) => {
                self.open(node.span(), "{% import ").file(&node.expr);
                self.write(" as ").any(&node.name).write(" %}")
            }
            Stmt::FromImport(node) => {
                self.open(node.span(), "{% from ")
                    .file(&node.expr)
                    .write(" import ");
                self.each(&node.names, |this, (name, alias)| {
                    this.any(name).optional(" as ", alias.as_ref())
                })
                .write(" %}")
            }
            Stmt::Extends(node) => self
                .open(node.span(), "{% extends ")
                .file(&node.name)
                .write(" %}"),
            Stmt::Include(node) => self.open(node.span(), "{% include ").include(node),
            Stmt::Macro(node) => {
                self.open(node.span(), "{% macro ").write(node.name);
                self.parameters(node).body(&node.body, "{% endmacro %}")
            }
            Stmt::CallBlock(node) => {
                self.open(node.span(), "{% call").parameters(&node.macro_decl);
                self.call(&node.call).body(&node.macro_decl.body, "{% endcall %}")
            }
            Stmt::Continue(node) => self.open(node.span(), "{% continue %}"),
            Stmt::Break(node) => self.open(node.span(), "{% break %}"),
            Stmt::Do(node) => self.open(node.span(), "{% do ").call(&node.call).write(" %}"),
        }
    }

    fn raw(&mut self, text: &str) -> &mut Self {
        self.breaks += text.matches('\n').count();
        if text.contains('{') {
            self.write("{% raw %}").write(text).write("{% endraw %}")
        } else {
            self.write(text)
        }
    }

    fn include(&mut self, node: &Include<'_>) -> &mut Self {
        let option = if node.ignore_missing {
            " ignore missing"
        } else {
            ""
        };
        self.file(&node.name).write(option).write(" %}")
    }

    fn for_loop(&mut self, node: &ForLoop<'_>) -> &mut Self {
        self.target(&node.target).write(" in ");
        self.operand(&node.iter, Binding::Or)
            .optional(" if ", node.filter_expr.as_ref())
            .write(if node.recursive { " recursive" } else { "" });
        if node.else_body.is_empty() {
            return self.body(&node.body, "{% endfor %}");
        }
        self.body(&node.body, "{% else")
            .body(&node.else_body, "{% endfor %}")
    }

    fn branches<'n, 'a>(&mut self, mut node: &'n IfCond<'a>) -> &mut Self {
        loop {
            self.operand(&node.expr, Binding::Or).body(&node.true_body, "");
            match node.false_body.as_slice() {
                [] => return self.write("{% endif %}"),
                [Stmt::IfCond(next)] => {
                    self.open(next.span(), "{% elif ");
                    node = next;
                }
                otherwise => return self.write("{% else").body(otherwise, "{% endif %}"),
            }
        }
    }

    fn parameters(&mut self, node: &Macro<'_>) -> &mut Self {
        let required = std::iter::repeat_n(None, node.args.len().saturating_sub(node.defaults.len()));
        let defaults = required.chain(node.defaults.iter().map(Some));
        self.write("(")
            .each(node.args.iter().zip(defaults), |this, (name, default)| {
                this.any(name).optional("=", default)
            })
            .write(") ")
    }

    fn target(&mut self, target: &Expr<'_>) -> &mut Self {
        let Expr::List(names) = target else {
            return self.any(target);
        };
        self.write("(");
        for name in &names.items {
            self.target(name).write(",");
        }
        self.write(")")
    }

    /// Writes the name of an included file, and records it.
    fn file(&mut self, name: &Expr<'_>) -> &mut Self {
        let choices = match name {
            Expr::List(list) => list.items.as_slice(),
            name => std::slice::from_ref(name),
        };
        for choice in choices {
            let (mut first, mut last) = (choice, choice);
            while let Expr::BinOp(node) = first {
                first = &node.left;
            }
            while let Expr::BinOp(node) = last {
                last = &node.right;
            }
            let text = |part: &Expr<'_>| match part {
                Expr::Const(constant) => constant.value.to_string(),
                _ => String::new(),
            };
            match choice {
                Expr::Const(_) => self.includes.push(text(choice)),
                _ => self.computed_includes.push((text(first), text(last))),
            }
        }
        self.any(name)
    }

    fn optional(&mut self, before: &str, expression: Option<&Expr<'_>>) -> &mut Self {
        match expression {
            Some(expression) => self.write(before).any(expression),
            None => self,
        }
    }

    /// Writes an expression where one must bind at least as tightly as `needed`.
    fn operand(&mut self, expression: &Expr<'_>, needed: Binding) -> &mut Self {
        if binding(expression) >= needed {
            self.any(expression)
        } else {
            self.write("(").any(expression).write(")")
        }
    }

    fn any(&mut self, expression: &Expr<'_>) -> &mut Self {
        match expression {
            Expr::Var(node) => self.go_to(node.span()).write(node.id),
            Expr::Const(node) => self.go_to(node.span()).write(&literal(&node.value)),
            Expr::Slice(node) => self.slice(node),
            Expr::UnaryOp(node) => match node.op {
                UnaryOpKind::Not => self.write("not ").operand(&node.expr, Binding::Not),
                UnaryOpKind::Neg => self.write("- ").operand(&node.expr, Binding::Negation),
            },
            Expr::BinOp(node) => self.binary(node),
            Expr::Compare(node) => self.comparisons(node),
            Expr::IfExpr(node) => {
                self.operand(&node.true_expr, Binding::Or).write(" if ");
                self.operand(&node.test_expr, Binding::Or)
                    .optional(" else ", node.false_expr.as_ref())
            }
            Expr::Filter(node) => {
                if let Some(subject) = &node.expr {
                    self.operand(subject, Binding::Filter).write("|");
                }
                let name = String::from_iter(node.name.split_ascii_whitespace());
                self.go_to(node.span()).write(&name);
                self.filters.push((name, node.span().start_line.into()));
                self.arguments(&node.args)
            }
            Expr::Test(node) => {
                self.operand(&node.expr, Binding::Filter).write(" is ");
                self.write(node.name).arguments(&node.args)
            }
            Expr::GetAttr(node) => {
                self.add_field(&node.expr, node.name);
                self.operand(&node.expr, Binding::Postfix)
                    .write(".")
                    .write(node.name)
            }
            Expr::GetItem(node) => {
                if let Expr::Const(key) = &node.subscript_expr {
                    self.add_field(&node.expr, key.value.as_str().unwrap_or_default());
                }
                self.unchanged(&node.expr, Binding::Postfix);
                self.write("[").any(&node.subscript_expr).write("]")
            }
            Expr::Call(node) => self.call(node),
            Expr::Tuple(node) if node.items.is_empty() => self.write("()"),
            Expr::Tuple(node) => self.write("(").each(&node.items, Self::any).write(",)"),
            Expr::List(_) | Expr::Map(_) => self.unchanged(expression, Binding::Postfix).write("|_own"),
        }
    }

    fn add_field(&mut self, owner: &Expr<'_>, name: &str) {
        let root = match owner {
            Expr::GetAttr(node) => &node.expr,
            other => other,
        };
        if !matches!(root, Expr::Var(variable) if ["request", "loop"].contains(&variable.id)) {
            self.fields.insert(name.to_owned());
        }
    }

    /// Writes an operand that is only read. A literal list or mapping then stays a constant, which costs no copy.
    fn unchanged(&mut self, expression: &Expr<'_>, needed: Binding) -> &mut Self {
        match expression {
            Expr::List(node) => self.write("[").each(&node.items, Self::any).write("]"),
            Expr::Map(node) => self
                .write("{ ")
                .each(node.keys.iter().zip(&node.values), |this, (key, value)| {
                    this.any(key).write(": ").any(value)
                })
                .write(" }"),
            other => self.operand(other, needed),
        }
    }

    fn slice(&mut self, node: &Slice<'_>) -> &mut Self {
        self.operand(&node.expr, Binding::Filter).write("|_slice(");
        self.each([&node.start, &node.stop, &node.step], |this, bound| match bound {
            Some(bound) => this.any(bound),
            None => this.write("none"),
        })
        .write(")")
    }

    fn call(&mut self, node: &Call<'_>) -> &mut Self {
        match &node.expr {
            // A method is no field.
            Expr::GetAttr(method) => self
                .operand(&method.expr, Binding::Postfix)
                .write(".")
                .write(method.name),
            function => self.operand(function, Binding::Postfix),
        }
        .arguments(&node.args)
    }

    fn arguments(&mut self, arguments: &[CallArg<'_>]) -> &mut Self {
        self.write("(")
            .each(arguments, |this, argument| match argument {
                CallArg::Pos(value) => this.any(value),
                CallArg::Kwarg(name, value) => this.write(name).write("=").any(value),
                CallArg::PosSplat(values) => this.write("*").any(values),
                CallArg::KwargSplat(values) => this.write("**").any(values),
            })
            .write(")")
    }

    fn binary(&mut self, node: &BinOp<'_>) -> &mut Self {
        match written(node.op) {
            Written::Filter(name) => {
                self.operand(&node.left, Binding::Filter).write(name).write("(");
                self.unchanged(&node.right, Binding::Condition).write(")")
            }
            Written::Join => self.write("[").parts(node).write("]|_concat"),
            Written::Operator(..) => match check_of(node) {
                Some((before, after)) => self.write(before).chain(node).write(after),
                None => self.chain(node),
            },
        }
    }

    /// Writes operators of one level in a row.
    fn chain(&mut self, node: &BinOp<'_>) -> &mut Self {
        let Written::Operator(sign, own, right) = written(node.op) else {
            return self.binary(node);
        };
        match &node.left {
            Expr::BinOp(left) if matches!(written(left.op), Written::Operator(_, level, _) if level == own) => {
                self.chain(left)
            }
            left => self.operand(left, own),
        };
        self.write(sign).operand(&node.right, right)
    }

    /// Writes the operands of `a ~ b ~ c` as items.
    fn parts(&mut self, node: &BinOp<'_>) -> &mut Self {
        match &node.left {
            Expr::BinOp(left) if matches!(left.op, BinOpKind::Concat) => self.parts(left),
            left => self.any(left),
        };
        self.write(", ").any(&node.right)
    }

    /// `a < b < c` evaluates `b` once, and `c` only if `a < b`.
    fn comparisons(&mut self, node: &Compare<'_>) -> &mut Self {
        self.operand(&node.expr, Binding::Filter);
        for (index, link) in node.ops.iter().enumerate() {
            let name = match link.op {
                CompareOpKind::Eq => "_eq",
                CompareOpKind::Ne => "_ne",
                CompareOpKind::Lt => "_lt",
                CompareOpKind::Lte => "_le",
                CompareOpKind::Gt => "_gt",
                CompareOpKind::Gte => "_ge",
                CompareOpKind::In => "_in",
                CompareOpKind::NotIn => "_not_in",
            };
            self.write(if index == 0 { "|" } else { " and none|_held|" });
            self.write(name).write("(");
            self.operand(&link.expr, Binding::Filter).write("|_hold)");
        }
        self
    }
}

/// How a binary operator is written.
enum Written {
    /// As the engine's operator: its sign, its level, and the level that its right operand needs.
    Operator(&'static str, Binding, Binding),
    Filter(&'static str),
    Join,
}

const fn written(operator: BinOpKind) -> Written {
    match operator {
        BinOpKind::ScOr => Written::Operator(" or ", Binding::Or, Binding::And),
        BinOpKind::ScAnd => Written::Operator(" and ", Binding::And, Binding::Not),
        BinOpKind::Add => Written::Operator(" + ", Binding::Sum, Binding::Product),
        BinOpKind::Sub => Written::Operator(" - ", Binding::Sum, Binding::Product),
        BinOpKind::Mul => Written::Operator(" * ", Binding::Product, Binding::Power),
        BinOpKind::Div => Written::Operator(" / ", Binding::Product, Binding::Power),
        BinOpKind::FloorDiv => Written::Operator(" // ", Binding::Product, Binding::Power),
        BinOpKind::Pow => Written::Operator(" ** ", Binding::Power, Binding::Filter),
        BinOpKind::Rem => Written::Filter("|_percent"),
        BinOpKind::Eq => Written::Filter("|_eq"),
        BinOpKind::Ne => Written::Filter("|_ne"),
        BinOpKind::Lt => Written::Filter("|_lt"),
        BinOpKind::Lte => Written::Filter("|_le"),
        BinOpKind::Gt => Written::Filter("|_gt"),
        BinOpKind::Gte => Written::Filter("|_ge"),
        BinOpKind::In => Written::Filter("|_in"),
        BinOpKind::Concat => Written::Join,
    }
}

/// What to write around an engine's operator, so that its result passes a filter.
fn check_of(node: &BinOp<'_>) -> Option<(&'static str, &'static str)> {
    match (node.op, &node.left, &node.right) {
        // A sum with a text or a number is no list.
        (BinOpKind::Add, Expr::Const(_), _) | (BinOpKind::Add, _, Expr::Const(_)) => None,
        // The engine takes steps for the length of each text that enters or leaves a filter, but not inside a list.
        (BinOpKind::Add | BinOpKind::Mul, ..) => Some(("([", "]|_own_each)[0]")),
        (BinOpKind::Pow, ..) => Some(("(", ")|_real")),
        _ => None,
    }
}

fn binding(expression: &Expr<'_>) -> Binding {
    match expression {
        Expr::IfExpr(_) => Binding::Condition,
        Expr::Compare(_) => Binding::And,
        Expr::UnaryOp(node) => match node.op {
            UnaryOpKind::Not => Binding::Not,
            UnaryOpKind::Neg => Binding::Negation,
        },
        Expr::BinOp(node) => match written(node.op) {
            Written::Operator(_, level, _) if check_of(node).is_none() => level,
            _ => Binding::Filter,
        },
        Expr::Filter(_) | Expr::Test(_) | Expr::Slice(_) | Expr::List(_) | Expr::Map(_) => Binding::Filter,
        // A dot after a number would continue it.
        Expr::Const(node) if node.value.is_number() => Binding::Negation,
        Expr::Const(_)
        | Expr::Var(_)
        | Expr::GetAttr(_)
        | Expr::GetItem(_)
        | Expr::Call(_)
        | Expr::Tuple(_) => Binding::Postfix,
    }
}

/// A constant in one line.
fn literal(value: &Value) -> String {
    let Some(text) = value.as_str() else {
        // The parser reads a number that is too large as infinity.
        return value.to_string().replace("inf", "1e999");
    };
    let escaped = text.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', r"\n").replace('\r', r"\r"))
}
