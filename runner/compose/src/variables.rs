//! Interpolation of `${VAR}`, and env files.

use std::collections::BTreeMap;
use std::path::Path;

use crate::ComposeSpan;
use crate::context::{ComposeContext, MAX_DEPTH, clip};
use crate::yaml::{Yaml, YamlValue};

/// Interpolates all values of a tree. Keys stay as they are.
pub(crate) fn interpolate(cx: &mut ComposeContext, node: &mut Yaml) {
    if let YamlValue::Text(text) = &mut node.value {
        let mut scope = VariableScope {
            cx,
            locals: &BTreeMap::new(),
            span: Some(node.span),
            env_line: None,
        };
        *text = scope.expand(text, 0).unwrap_or_default();
    }
    for child in node.children_mut() {
        interpolate(cx, child);
    }
}

struct VariableScope<'a, 'h> {
    cx: &'a mut ComposeContext<'h>,
    /// Earlier entries of env files.
    locals: &'a BTreeMap<String, String>,
    span: Option<ComposeSpan>,
    /// The position in an env file. Messages quote nothing from it: `$word` may be part of a password.
    env_line: Option<(&'a Path, usize)>,
}

impl VariableScope<'_, '_> {
    fn lookup(&self, name: &str) -> Option<String> {
        self.cx
            .variable(name)
            .or_else(|| self.locals.get(name).cloned())
    }

    fn locate(&self, message: &str) -> String {
        match self.env_line {
            Some((path, line)) => format!("line {line} of `{}`: {message}", path.display()),
            None => message.to_owned(),
        }
    }

    fn fail<T>(&mut self, message: &str, help: &str) -> Option<T> {
        self.cx
            .error(self.span, &self.locate(message), "used here", help);
        None
    }

    fn expand(&mut self, mut text: &str, depth: usize) -> Option<String> {
        if depth > MAX_DEPTH {
            return self.fail(
                "variables are nested more than 64 levels deep",
                "simplify the value",
            );
        }
        let mut out = String::new();
        while let Some((before, after)) = text.split_once('$') {
            let (value, rest) = if let Some(body) = after.strip_prefix('{') {
                let Some((end, scanned)) = closing_brace(body) else {
                    return self.fail(
                        "`${` is not closed",
                        "add `}`, or write `$$` for a literal `$`",
                    );
                };
                self.cx.charge(scanned, self.span)?;
                (self.substitute(&body[..end], depth)?, &body[end + 1..])
            } else {
                match split_name(after) {
                    ("", _) => ("$".to_owned(), after.strip_prefix('$').unwrap_or(after)),
                    (name, rest) => (self.substitute(name, depth)?, rest),
                }
            };
            self.cx.charge(value.len(), self.span)?;
            out.extend([before, &value]);
            text = rest;
        }
        Some(out + text)
    }

    /// Evaluates the text between `${` and `}`.
    fn substitute(&mut self, body: &str, depth: usize) -> Option<String> {
        let (name, modifier) = split_name(body);
        let operation = modifier.strip_prefix(':').unwrap_or(modifier);
        if name.is_empty() || !(modifier.is_empty() || operation.starts_with(['-', '+', '?'])) {
            let help = "write `${NAME}` or `${NAME:-default}`, or `$$` for a literal `$`";
            return self.fail("invalid variable substitution", help);
        }
        let value = self
            .lookup(name)
            .filter(|value| !(value.is_empty() && modifier.starts_with(':')));
        let subject = match self.env_line {
            Some(_) => "a variable".to_owned(),
            None => format!("the variable `{}`", clip(name)),
        };
        let help = "set it in the environment or in `.env`, or write `$$` for a literal `$`";
        match (operation.split_at_checked(1), value) {
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => {
                self.expand(word, depth + 1)
            }
            (Some(("?", reason)), None) => {
                let mut message = format!("{subject} is required but has no value");
                if self.env_line.is_none() && !reason.is_empty() {
                    message = format!("{message}: {}", clip(reason));
                }
                self.fail(&message, help)
            }
            (None, None) => {
                let message = self.locate(&format!("{subject} is not set"));
                self.cx
                    .warn(self.span, &message, "an empty string is used", help);
                Some(String::new())
            }
            (_, value) => Some(value.unwrap_or_default()),
        }
    }

    /// Parses the entry of an env file at the start of `text`. Returns its name, its value and the rest.
    fn entry<'t>(
        &mut self,
        text: &'t str,
        is_raw: bool,
    ) -> Option<(&'t str, Option<String>, &'t str)> {
        let text = text
            .strip_prefix("export")
            .filter(|rest| rest.starts_with([' ', '\t']))
            .unwrap_or(text);
        let (name, rest) = text.split_at(text.find(['=', ':', '\n']).unwrap_or(text.len()));
        let name = name.trim();
        if name.is_empty()
            || !name
                .chars()
                .all(|c| c.is_alphanumeric() || "_.-[]".contains(c))
        {
            return self.fail(
                "invalid variable name",
                "write `NAME=value`, or `#` before a comment",
            );
        }
        let Some(rest) = rest.strip_prefix(['=', ':']) else {
            return Some((name, self.lookup(name), rest));
        };
        if is_raw {
            let (value, rest) = split_line(rest);
            return Some((name, Some(value.to_owned()), rest));
        }
        let rest = rest.trim_start_matches([' ', '\t', '\u{a0}']);
        let Some(quote @ ('"' | '\'')) = rest.chars().next() else {
            let (line, rest) = split_line(rest);
            let value = line.split_once(" #").map_or(line, |(value, _)| value);
            return Some((name, Some(self.expand(value.trim_end(), 0)?), rest));
        };
        let Some((value, rest)) = unquote(&rest[1..], quote) else {
            return self.fail("a quote is not closed", "add the closing quote");
        };
        let value = if quote == '"' {
            self.expand(&value, 0)?
        } else {
            value
        };
        Some((name, Some(value), rest))
    }
}

fn split_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap_or((text, ""))
}

fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return ("", text);
    }
    text.split_at(
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(text.len()),
    )
}

/// Finds the matching `}`, or the last one if the braces are unbalanced. Also returns the bytes scanned.
fn closing_brace(text: &str) -> Option<(usize, usize)> {
    let mut depth = 1;
    let matching = text.bytes().position(|byte| {
        depth += i32::from(byte == b'{') - i32::from(byte == b'}');
        depth == 0
    });
    Some((
        matching.or_else(|| text.rfind('}'))?,
        matching.unwrap_or(text.len()),
    ))
}

/// Returns the unescaped text before the closing quote, and the text after it.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let mut out = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next()? {
            c if c == quote => return Some((out, chars.as_str())),
            '\\' => match chars.next()? {
                c if c == quote => out.push(c),
                '$' if quote == '"' => out.push_str("$$"),
                c => match "abfnrtv\\".find(c).filter(|_| quote == '"') {
                    Some(index) => out.push(char::from(b"\x07\x08\x0c\n\r\t\x0b\\"[index])),
                    None => out.extend(['\\', c]),
                },
            },
            c => out.push(c),
        }
    }
}

/// Adds the entries of an env file, which is named at `span`, to `values`.
pub(crate) fn read_env_file(
    cx: &mut ComposeContext,
    path: &Path,
    span: Option<ComposeSpan>,
    is_raw: bool,
    values: &mut BTreeMap<String, String>,
) -> Option<()> {
    let text = cx
        .read(path, span)?
        .1
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    let mut text = text.trim_start_matches('\u{feff}');
    let mut line = 1;
    while !text.is_empty() {
        let rest = if text.starts_with(char::is_whitespace) {
            text.trim_start()
        } else if text.starts_with('#') {
            split_line(text).1
        } else {
            cx.charge(size_of::<Yaml>(), span)?;
            let mut scope = VariableScope {
                cx,
                locals: values,
                span,
                env_line: Some((path, line)),
            };
            let (name, value, rest) = scope.entry(text, is_raw)?;
            values.extend(value.map(|value| (name.to_owned(), value)));
            rest
        };
        line += text[..text.len() - rest.len()].matches('\n').count();
        text = rest;
    }
    Some(())
}
