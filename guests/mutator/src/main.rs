//! Rewrites Rust source files in place, so that one build contains all of their mutants.
//!
//! Each mutation is guarded by `crate::is_mutant(NUMBER)`, which the caller must define. The mutants are
//! listed on stdout as tab-separated number, position, operator and original code. Macro arguments, tests and
//! code that mentions a planted `Bug` are left alone.

use std::error::Error;
use std::fs;

use proc_macro2::Span;
use quote::ToTokens;
use syn::spanned::Spanned;
use syn::visit_mut::{self, VisitMut};
use syn::{BinOp, Block, Expr, ExprBinary, ImplItemFn, Item, Stmt, parse_quote};

#[derive(Default)]
struct Mutator {
    file: String,
    mutants: Vec<String>,
}

fn text(code: &impl ToTokens) -> String {
    code.to_token_stream().to_string()
}

/// Whether a condition can be wrapped: it binds no pattern and enables no planted bug.
fn is_plain(condition: &Expr) -> bool {
    let code = text(condition);
    !code.contains("let ") && !code.contains("Bug ::")
}

/// Whether a statement is a method call or an assignment.
fn is_effect(statement: &Stmt) -> bool {
    matches!(
        statement,
        Stmt::Expr(
            Expr::MethodCall(_) | Expr::Try(_) | Expr::Assign(_) | Expr::Binary(_),
            Some(_)
        )
    )
}

/// Whether a statement is a fallible call. Those do the I/O, whose order matters.
fn is_io(statement: &Stmt) -> bool {
    matches!(statement, Stmt::Expr(Expr::Try(_), Some(_)))
}

impl Mutator {
    /// Registers a mutant, and returns the expression that says whether it is active.
    fn guard(&mut self, operator: &str, span: Span) -> Expr {
        let (number, start) = (self.mutants.len() + 1, span.start());
        let code = span.source_text().unwrap_or_default();
        let code = Vec::from_iter(code.split_whitespace()).join(" ");
        let position = format!("{}:{}:{}", self.file, start.line, start.column + 1);
        self.mutants
            .push(format!("{number}\t{position}\t{operator}\t{code}"));
        parse_quote!(crate::is_mutant(#number))
    }

    /// Adds a mutant in which `condition` always has `value`.
    fn force(&mut self, condition: &mut Expr, value: bool, span: Span) {
        let guard = self.guard(&format!("always-{value}"), span);
        *condition = parse_quote!((if #guard { #value } else { #condition }));
    }

    /// Returns an operator's name and its replacement for a comparison, or for adding or subtracting one.
    fn replacement(binary: &ExprBinary) -> Option<(&'static str, Expr)> {
        let ExprBinary { left, right, .. } = binary;
        Some(match binary.op {
            BinOp::Lt(_) => ("swap-comparison", parse_quote!((#left) <= #right)),
            BinOp::Le(_) => ("swap-comparison", parse_quote!((#left) < #right)),
            BinOp::Gt(_) => ("swap-comparison", parse_quote!(#left >= #right)),
            BinOp::Ge(_) => ("swap-comparison", parse_quote!(#left > #right)),
            BinOp::Add(_) | BinOp::Sub(_) if text(right) == "1" => {
                ("off-by-one", parse_quote!(#left))
            }
            _ => return None,
        })
    }
}

impl VisitMut for Mutator {
    fn visit_item_mut(&mut self, item: &mut Item) {
        match item {
            Item::Fn(function) if function.sig.constness.is_none() => {
                self.visit_item_fn_mut(function)
            }
            Item::Impl(block) => self.visit_item_impl_mut(block),
            _ => {}
        }
    }

    fn visit_impl_item_fn_mut(&mut self, function: &mut ImplItemFn) {
        if function.sig.constness.is_none() {
            self.visit_block_mut(&mut function.block);
        }
    }

    fn visit_expr_mut(&mut self, expr: &mut Expr) {
        let original = expr.clone();
        visit_mut::visit_expr_mut(self, expr);
        let mut replacement = None;
        match (&original, &mut *expr) {
            (Expr::If(old), Expr::If(new)) if is_plain(&old.cond) => {
                self.force(&mut new.cond, false, old.cond.span());
                self.force(&mut new.cond, true, old.cond.span());
            }
            (Expr::Binary(old), Expr::Binary(new))
                if matches!(old.op, BinOp::And(_) | BinOp::Or(_)) =>
            {
                let neutral = matches!(old.op, BinOp::And(_));
                for (old, new) in [(&old.left, &mut new.left), (&old.right, &mut new.right)] {
                    if is_plain(old) {
                        self.force(new, neutral, old.span());
                    }
                }
            }
            (Expr::Binary(old), _) => replacement = Self::replacement(old),
            (Expr::MethodCall(call), _)
                if (call.method == "min" || call.method == "max") && call.args.len() == 1 =>
            {
                replacement = Some(("drop-bound", (*call.receiver).clone()));
            }
            _ => {}
        }
        if let Some((operator, replacement)) = replacement {
            let guard = self.guard(operator, original.span());
            *expr = parse_quote!((if #guard { #replacement } else { #expr }));
        }
    }

    fn visit_block_mut(&mut self, block: &mut Block) {
        let original = block.stmts.clone();
        visit_mut::visit_block_mut(self, block);
        for (old, new) in original.iter().zip(&mut block.stmts) {
            if is_effect(old) {
                let guard = self.guard("drop-effect", old.span());
                *new = parse_quote!(if !#guard { #new };);
            }
        }
        for (index, pair) in original.windows(2).enumerate() {
            if pair.iter().all(is_io) {
                let guard = self.guard("reorder", pair[0].span());
                for (new, other) in block.stmts[index..].iter_mut().zip(pair.iter().rev()) {
                    *new = parse_quote!(if #guard { #other } else { #new };);
                }
            }
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut mutator = Mutator::default();
    for path in std::env::args().skip(1) {
        let mut file = syn::parse_file(&fs::read_to_string(&path)?)?;
        mutator.file.clone_from(&path);
        mutator.visit_file_mut(&mut file);
        fs::write(path, text(&file))?;
    }
    println!("{}", mutator.mutants.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operator_applies_and_planted_bugs_are_spared() {
        let source =
            "fn f() { if a < b + 1 { d.write()?; d.sync()?; } if has(Bug::X) {} a.min(b) }";
        let (mut file, mut mutator) = (syn::parse_file(source).unwrap(), Mutator::default());
        mutator.visit_file_mut(&mut file);
        let found = mutator
            .mutants
            .iter()
            .map(|line| line.splitn(3, '\t').last().unwrap());
        let expected = [
            "off-by-one\tb + 1",
            "swap-comparison\ta < b + 1",
            "drop-effect\td.write()?;",
            "drop-effect\td.sync()?;",
            "reorder\td.write()?;",
            "always-false\ta < b + 1",
            "always-true\ta < b + 1",
            "drop-bound\ta.min(b)",
        ];
        assert_eq!(Vec::from_iter(found), expected);
        assert!(syn::parse_file(&text(&file)).is_ok());
    }
}
