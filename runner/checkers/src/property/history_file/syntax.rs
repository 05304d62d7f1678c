//! Splits the text of a history into records: EDN or JSON maps, bare or in one list, or the lines of a
//! Jepsen log. EDN values become JSON: keywords are strings, sets are lists, and tags are dropped.

use std::collections::BTreeMap;

use clojure_reader::edn::{self, Edn};
use clojure_reader::error::Code;
use serde_json::value::RawValue;

use super::edn::simplify;
use super::{HistoryFileError, invalid};
use crate::property::json::{ExactJson, ExactNumber, MAX_DEPTH};

/// A problem and its byte offset.
type SyntaxProblem = (usize, String);
type RecordSink<'a> = &'a mut dyn FnMut(ExactJson) -> Result<(), String>;

/// Skips white space, commas, byte order marks and EDN comments.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text =
            text.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, ',' | '\u{feff}'));
        match text.strip_prefix(';') {
            Some(comment) => text = comment.trim_start_matches(|c| !matches!(c, '\n' | '\r')),
            None => return text,
        }
    }
}

/// Passes each record to `add`. The records are parsed one at a time, so that errors have a position.
pub(super) fn read_records(text: &str, add: RecordSink<'_>) -> Result<(), HistoryFileError> {
    let locate =
        |text: &str, (offset, why): SyntaxProblem| invalid(&text.as_bytes()[..offset], why);
    let start = skip_blanks(text);
    let first = skip_blanks(start.strip_prefix(['[', '(']).unwrap_or(start));
    if !start.starts_with(['[', '(', '{', '#']) {
        return read_log(text, add).map_err(|problem| locate(text, problem));
    }
    if first
        .strip_prefix('{')
        .is_some_and(|map| map.trim_start().starts_with('"'))
    {
        return read_maps(text, true, add).map_err(|problem| locate(text, problem));
    }
    let simple = simplify(text).map_err(|problem| locate(text, problem))?;
    read_maps(&simple, false, add).map_err(|problem| locate(&simple, problem))
}

fn read_maps(text: &str, is_json: bool, add: RecordSink<'_>) -> Result<(), SyntaxProblem> {
    let mut rest = skip_blanks(text);
    let mut closing = match rest.chars().next() {
        Some('[') => Some(']'),
        Some('(') => Some(')'),
        _ => None,
    };
    rest = skip_blanks(&rest[usize::from(closing.is_some())..]);
    while !rest.is_empty() {
        if let Some(after) = closing.and_then(|closing| rest.strip_prefix(closing)) {
            (closing, rest) = (None, skip_blanks(after));
            continue;
        }
        let offset = text.len() - rest.len();
        let parsed = if is_json {
            read_json(rest)
        } else {
            read_edn(rest)
        };
        let (record, after) = parsed.map_err(|why| (offset, why))?;
        add(record).map_err(|why| (offset, why))?;
        rest = skip_blanks(after);
    }
    match closing {
        Some(closing) => Err((
            text.trim_end().len(),
            format!("the file is truncated; expected `{closing}`"),
        )),
        None => Ok(()),
    }
}

fn read_json(text: &str) -> Result<(ExactJson, &str), String> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
    let raw = values.next().ok_or("expected a record")?.map_err(|error| {
        // serde_json's position is relative to the record.
        let message = error.to_string();
        format!(
            "invalid JSON record: {}",
            message.split(" at line ").next().unwrap_or_default()
        )
    })?;
    Ok((
        ExactJson::from_raw(raw, MAX_DEPTH)?,
        &text[values.byte_offset()..],
    ))
}

fn read_edn(text: &str) -> Result<(ExactJson, &str), String> {
    let (value, rest) = edn::read(text).map_err(|error| {
        let why = match error.code {
            Code::UnexpectedEOF => "the file is truncated".to_owned(),
            Code::UnmatchedDelimiter(delimiter) => format!("unmatched `{delimiter}`"),
            Code::HashMapDuplicateKey | Code::SetDuplicateKey => "a duplicate key".to_owned(),
            Code::InvalidNumber => "a number is malformed or too large".to_owned(),
            Code::InvalidEscape => "an unsupported escape in a string".to_owned(),
            _ => "a malformed token".to_owned(),
        };
        format!("invalid EDN record: {why}")
    })?;
    Ok((to_json(&value, MAX_DEPTH)?, rest))
}

fn to_json(value: &Edn<'_>, depth: usize) -> Result<ExactJson, String> {
    let inner = |value: &Edn<'_>| match depth.checked_sub(1) {
        Some(depth) => to_json(value, depth),
        None => Err(format!("nested more than {MAX_DEPTH} levels deep")),
    };
    let number =
        |number: &dyn ToString| ExactNumber::parse(&number.to_string()).map(ExactJson::Number);
    Ok(match value {
        Edn::Nil => ExactJson::Null,
        Edn::Bool(value) => ExactJson::Bool(*value),
        Edn::Int(value) => number(value)?,
        Edn::BigInt(value) => number(value)?,
        Edn::BigDec(value) => number(&value.to_scientific_notation())?,
        Edn::Double(value) if value.is_finite() => number(value)?,
        Edn::Key(text) | Edn::Symbol(text) | Edn::Str(text) => ExactJson::String(text.to_string()),
        Edn::Vector(list) | Edn::List(list) => {
            ExactJson::Array(list.iter().map(inner).collect::<Result<_, _>>()?)
        }
        Edn::Set(set) => ExactJson::Array(set.iter().map(inner).collect::<Result<_, _>>()?),
        Edn::Map(map) => {
            let entry = |(key, value)| {
                Ok((
                    super::text_of(inner(key)?).unwrap_or_default(),
                    inner(value)?,
                ))
            };
            ExactJson::Object(map.iter().map(entry).collect::<Result<_, String>>()?)
        }
        Edn::Tagged(_, value) => inner(value)?,
        other => ExactJson::String(other.to_string()),
    })
}

/// Reads `jepsen.log` or `history.txt`. An operation is a line with the columns process, type, `f` and
/// value, after the logger's name if there is one. Other lines are log messages.
fn read_log(text: &str, add: RecordSink<'_>) -> Result<(), SyntaxProblem> {
    let (mut offset, mut is_log) = (0, false);
    for line in text.split_inclusive(['\n', '\r']) {
        let message = match line
            .split_once("jepsen.util")
            .or_else(|| line.split_once("jepsen.print"))
        {
            Some((_, message)) if !is_operation(line) => {
                message.trim_start_matches([' ', '-', ':'])
            }
            _ => line,
        };
        if is_operation(message) {
            is_log = true;
            let message = simplify(message).map_err(|(_, why)| (offset, why))?;
            let (mut fields, mut rest) = (BTreeMap::new(), skip_blanks(&message));
            for name in ["process", "type", "f", "value"] {
                let (value, after) = read_edn(rest).map_err(|why| (offset, why))?;
                fields.insert(name.to_owned(), value);
                rest = after;
            }
            add(ExactJson::Object(fields)).map_err(|why| (offset, why))?;
        }
        offset += line.len();
    }
    let rest = skip_blanks(text);
    match rest.lines().next().filter(|_| !is_log) {
        Some(line) => {
            let why = format!("expected EDN or JSON maps, or a Jepsen log, found `{line:.40}`");
            Err((text.len() - rest.len(), why))
        }
        None => Ok(()),
    }
}

fn is_operation(message: &str) -> bool {
    let mut words = skip_blanks(message).split_whitespace();
    words
        .next()
        .is_some_and(|process| process.parse::<u64>().is_ok())
        && words.next().is_some_and(|kind| kind.starts_with(':'))
}
