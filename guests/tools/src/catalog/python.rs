//! Finds calls of the Python SDK's assertions in source text. As for Antithesis, a call counts if the
//! function comes from a module called `assertions`, under any alias, and the message is a literal.

use std::collections::{BTreeMap, BTreeSet};

use chaosrun_protocol::{Kind, Site};

use PythonToken::{Formatted, Literal, Word};

const MODULE: &str = "assertions";
/// The limit on f-strings inside each other, which is also Python's.
const MAX_STRING_NESTING: usize = 150;

#[derive(Clone, Copy, PartialEq)]
enum PythonToken<'a> {
    /// A name, a number or one character of punctuation. Every statement ends with `;`.
    Word(&'a str),
    /// The text between the quotes of a constant string.
    Literal { body: &'a str, is_raw: bool },
    /// An f-string, a template or bytes.
    Formatted,
}

/// The assertions with a literal message.
pub fn sites(file: &str, source: &[u8]) -> Result<Vec<Site>, String> {
    // The strict conversion is several times as fast.
    let source =
        str::from_utf8(source).map_or_else(|_| String::from_utf8_lossy(source), Into::into);
    let mut sites = Vec::new();
    if !source.contains(MODULE) {
        return Ok(sites);
    }
    let source = source.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let (tokens, lines) = tokenize(&source)?;
    let mut imports = AssertionImports::default();
    tokens
        .split(|token| matches!(token, Word(";" | ":")))
        .for_each(|statement| imports.add(statement));
    for at in (0..tokens.len()).filter(|at| tokens[*at] == Word("(")) {
        if let Some((kind, position)) = imports.callee(&tokens[..at])
            && let Some(message) = message(&tokens[at + 1..], position)
        {
            let line = lines[at];
            if message.contains(char::REPLACEMENT_CHARACTER) {
                return Err(format!(
                    "the message in line {line} is not UTF-8 or has a \\N escape"
                ));
            }
            sites.push(Site {
                kind,
                message,
                file: file.to_owned(),
                module: String::new(),
                line,
                column: 0,
            });
        }
    }
    Ok(sites)
}

/// The local names of the SDK's module and functions.
#[derive(Default)]
struct AssertionImports<'a> {
    modules: BTreeSet<&'a str>,
    functions: BTreeMap<&'a str, &'a str>,
    has_wildcard: bool,
}

impl<'a> AssertionImports<'a> {
    fn add(&mut self, statement: &[PythonToken<'a>]) {
        let Some(at) = statement.iter().position(|token| *token == Word("import")) else {
            return;
        };
        let is_from_module = statement[..at].ends_with(&[Word(MODULE)]);
        for item in statement[at + 1..].split(|token| matches!(token, Word("," | "(" | ")"))) {
            let (name, alias) = match *item {
                [.., Word(name), Word("as"), Word(alias)] => (name, alias),
                [.., Word(name)] => (name, name),
                _ => continue,
            };
            if is_from_module {
                self.has_wildcard |= name == "*";
                self.functions.insert(alias, name);
            } else if name == MODULE {
                self.modules.insert(alias);
            }
        }
    }

    /// The assertion function whose name ends `before` an opening parenthesis.
    fn callee(&self, before: &[PythonToken<'a>]) -> Option<(Kind, usize)> {
        super::function(match *before {
            [.., Word(module), Word("."), Word(name)] if self.modules.contains(module) => name,
            [.., Word("." | "def"), _] => return None,
            [.., Word(name)] => self
                .functions
                .get(name)
                .copied()
                .or(self.has_wildcard.then_some(name))?,
            _ => return None,
        })
    }
}

/// The message among the arguments at the start of `tokens`, if it is a literal.
fn message(tokens: &[PythonToken<'_>], position: usize) -> Option<String> {
    let (mut arguments, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, token) in tokens.iter().enumerate() {
        match *token {
            Word(end @ ("," | ")")) if depth == 0 => {
                arguments.push(&tokens[start..at]);
                start = at + 1;
                if end == ")" {
                    break;
                }
            }
            Word("(" | "[" | "{") => depth += 1,
            Word(")" | "]" | "}") => depth -= 1,
            _ => {}
        }
    }
    let named = arguments.iter().find_map(|argument| match argument {
        [Word("message"), Word("="), value @ ..] if !value.starts_with(&[Word("=")]) => Some(value),
        _ => None,
    });
    let mut parts = named.or(arguments.get(position).copied())?;
    while let [Word("("), inner @ .., Word(")")] = parts {
        parts = inner;
    }
    parts.first()?;
    let decode = |part: &PythonToken<'_>| match *part {
        Literal { body, is_raw: true } => Some(body.to_owned()),
        Literal { body, .. } => Some(unescape(body)),
        _ => None,
    };
    parts.iter().map(decode).collect()
}

/// Decodes escapes. One that it cannot decode becomes the replacement character.
fn unescape(mut body: &str) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = body.split_once('\\') {
        text.push_str(before);
        let code = |from, to, radix| {
            let code = rest
                .get(from..to)
                .and_then(|digits| u32::from_str_radix(digits, radix).ok());
            (
                code.and_then(char::from_u32)
                    .or(Some(char::REPLACEMENT_CHARACTER)),
                to,
            )
        };
        let (decoded, len) = match rest.chars().next().unwrap_or_default() {
            '\n' => (None, 1),
            'x' => code(1, 3, 16),
            'u' => code(1, 5, 16),
            'U' => code(1, 9, 16),
            'N' => (Some(char::REPLACEMENT_CHARACTER), 1),
            '0'..='7' => code(
                0,
                rest.chars()
                    .take(3)
                    .take_while(|digit| digit.is_digit(8))
                    .count(),
                8,
            ),
            letter => match "\\'\"abfnrtv".find(letter) {
                Some(index) => ("\\'\"\x07\x08\x0c\n\r\t\x0b".chars().nth(index), 1),
                None => (Some('\\'), 0),
            },
        };
        text.extend(decoded);
        body = rest.get(len..).unwrap_or_default();
    }
    text + body
}

/// The tokens of a file, and the line of each.
fn tokenize(mut rest: &str) -> Result<(Vec<PythonToken<'_>>, Vec<u32>), String> {
    let (mut tokens, mut lines, mut line, mut depth) = (Vec::new(), Vec::new(), 1, 0);
    while let Some(first) = rest.bytes().next() {
        let (token, len) = match first {
            b'#' => (None, rest.find('\n').unwrap_or(rest.len())),
            b'\\' if rest.starts_with("\\\n") => (None, 2),
            b'\n' if depth == 0 => (Some(Word(";")), 1),
            _ if first.is_ascii_whitespace() => (None, 1),
            _ => {
                depth += i32::from(b"([{".contains(&first)) - i32::from(b")]}".contains(&first));
                let (token, len) = next_token(rest, 0)
                    .ok_or_else(|| format!("the string in line {line} does not end"))?;
                (Some(token), len)
            }
        };
        tokens.extend(token);
        lines.resize(tokens.len(), line);
        line += rest.bytes().take(len).filter(|byte| *byte == b'\n').count() as u32;
        rest = &rest[len..];
    }
    Ok((tokens, lines))
}

/// The word or string at the start of `text`, and its length. `None` if a string does not end.
fn next_token(text: &str, nesting: usize) -> Option<(PythonToken<'_>, usize)> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    let (prefix, rest) = text.split_at(text.bytes().take_while(is_letter).count());
    let is_prefix =
        prefix.len() <= 2 && prefix.bytes().all(|letter| b"rRuUbBfFtT".contains(&letter));
    let quote = ["\"\"\"", "'''", "\"", "'"]
        .into_iter()
        .find(|quote| is_prefix && rest.starts_with(quote));
    let Some(quote) = quote else {
        let len = prefix.len().max(1);
        return Some((Word(text.get(..len)?), len));
    };
    let (body, has_fields) = (&rest[quote.len()..], prefix.contains(['f', 'F', 't', 'T']));
    let body = &body[..string_length(body, quote, has_fields, nesting)?];
    let token = match has_fields || prefix.contains(['b', 'B']) {
        true => Formatted,
        false => Literal {
            body,
            is_raw: prefix.contains(['r', 'R']),
        },
    };
    Some((token, prefix.len() + body.len() + 2 * quote.len()))
}

/// The offset of the closing `quote`. The fields of an f-string may contain strings with the same quotes.
fn string_length(body: &str, quote: &str, has_fields: bool, nesting: usize) -> Option<usize> {
    let (mut at, mut fields) = (0, 0);
    while at < body.len() && nesting < MAX_STRING_NESTING {
        at += match body.as_bytes()[at..] {
            ref rest if fields == 0 && rest.starts_with(quote.as_bytes()) => return Some(at),
            [b'\n', ..] if fields == 0 && quote.len() == 1 => break,
            [b'\\', b'\\' | b'\'' | b'"' | b'\n', ..] => 2,
            [b'{', b'{', ..] if fields == 0 => 2,
            [b'{', ..] if has_fields => {
                fields += 1;
                1 + expression_length(&body[at + 1..], nesting + 1)?
            }
            [b'}', ..] if fields > 0 => {
                fields -= 1;
                1
            }
            _ => 1,
        };
    }
    None
}

/// The length of the expression in a field, up to its format or its closing brace.
fn expression_length(text: &str, nesting: usize) -> Option<usize> {
    let (mut at, mut depth) = (0, 0);
    loop {
        let (token, mut len) = next_token(&text[at..], nesting)?;
        match token {
            Word(":" | "}") if depth == 0 => return Some(at),
            Word("(" | "[" | "{") => depth += 1,
            Word(")" | "]" | "}") => depth -= 1,
            Word("#") => len = text[at..].find('\n')?,
            _ => {}
        }
        at += len;
    }
}
