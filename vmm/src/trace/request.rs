//! Names of requests, such as `POST /orders` or `UPDATE outbox`. An event loop or a client library sends
//! everything from one place, so only the message tells which step of the program it is.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The bytes of a message that are read. The table of a long `SELECT` may come later.
pub(super) const REQUEST_BYTES: u64 = 512;
const MAX_WORD: usize = 32;
/// Later parts of a path are mostly keys.
const MAX_PATH_PARTS: usize = 3;
const HTTP_METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// The fewest bytes of a statement of MySQL that a rollback and another statement can replace.
const MIN_MYSQL_BYTES: usize = 25;
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The largest frame that every receiver takes (RFC 9113, 4.2).
const MAX_HTTP2_FRAME: usize = 1 << 14;

/// Which error replies a request can get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestKind {
    /// It is in HTTP/1.
    Http,
    /// It is in HTTP/2, on this stream.
    Http2(u32),
    /// It is a statement on rows, which can conflict with another transaction.
    Rows(SqlDialect),
    /// None.
    Other,
}

/// The protocol of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SqlDialect {
    /// That of PostgreSQL.
    Postgres,
    /// That of MySQL and MariaDB.
    Mysql,
}

/// A request in HTTP, PostgreSQL's or MySQL's protocol, or that of Redis.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedRequest {
    /// What it asks for, without its keys and data.
    pub name: Arc<str>,
    /// Its kind.
    pub kind: RequestKind,
}

impl TracedRequest {
    /// The request that starts with these bytes, if any does.
    pub fn of(start: &[u8]) -> Option<Self> {
        // The path of HTTP/2 is compressed with a table that spans the whole connection.
        let http2 = |stream| Self::new("HTTP/2 request", RequestKind::Http2(stream));
        (http_request(start).map(|name| Self::new(&name, RequestKind::Http)))
            .or_else(|| http2_headers(start).next().map(http2))
            .or_else(|| redis_command(start).map(|name| Self::new(&name, RequestKind::Other)))
            .or_else(|| postgres_statement(start))
            .or_else(|| mysql_statement(start))
    }

    fn new(name: &str, kind: RequestKind) -> Self {
        Self {
            name: name.into(),
            kind,
        }
    }
}

/// The streams whose headers are among the HTTP/2 frames that start with these bytes.
pub(crate) fn http2_headers(start: &[u8]) -> impl Iterator<Item = u32> {
    const HEADERS: u8 = 1;
    const CONTINUATION: u8 = 9;
    const END_HEADERS: u8 = 4;
    let mut rest = start.strip_prefix(HTTP2_PREFACE).unwrap_or(start);
    let frames = std::iter::from_fn(move || {
        let (
            &[
                0,
                high,
                low,
                kind @ ..=CONTINUATION,
                flags,
                a @ ..0x80,
                b,
                c,
                d,
            ],
            payload,
        ) = rest.split_first_chunk()?
        else {
            return None;
        };
        let length = usize::from(u16::from_be_bytes([high, low]));
        rest = payload.get(length..).unwrap_or_default();
        let has_headers = kind == HEADERS && flags & END_HEADERS != 0 && length > 0;
        (length <= MAX_HTTP2_FRAME).then_some((has_headers, u32::from_be_bytes([a, b, c, d])))
    });
    // Clients open the odd streams.
    frames.filter_map(|(has_headers, stream)| (has_headers && stream % 2 == 1).then_some(stream))
}

/// The text, if it is a name rather than a number, an ID or other data.
fn as_name(word: &[u8]) -> Option<&str> {
    let is_letter = |it: &u8| it.is_ascii_alphabetic() || b"_-.".contains(it);
    let is_name = (1..=MAX_WORD).contains(&word.len()) && word.iter().all(is_letter);
    str::from_utf8(word).ok().filter(|_| is_name)
}

fn postgres_statement(start: &[u8]) -> Option<TracedRequest> {
    let kind = RequestKind::Rows(SqlDialect::Postgres);
    match start {
        // Query and Parse. The latter has the statement's name first.
        [b'Q', 0, _, _, _, text @ ..] => sql_statement(text, kind),
        [b'P', 0, _, _, _, rest @ ..] => sql_statement(rest.split(|it| *it == 0).nth(1)?, kind),
        [b'B', 0, _, _, _, rest @ ..] => bound_statement(rest, kind),
        _ => None,
    }
}

fn mysql_statement(start: &[u8]) -> Option<TracedRequest> {
    match start {
        // `COM_STMT_EXECUTE`, with the statement's number.
        [_, _, 0, 0, 0x17, number, 0, 0, 0, ..] => Some(TracedRequest::new(
            &format!("EXECUTE {number}"),
            RequestKind::Other,
        )),
        // `COM_QUERY` and `COM_STMT_PREPARE`. A query may first count its attributes.
        [low, high, 0, 0, command @ (0x03 | 0x16), text @ ..] => {
            let length = start
                .len()
                .min(4 + usize::from(u16::from_le_bytes([*low, *high])));
            let kind = match *command == 0x03 && length >= MIN_MYSQL_BYTES {
                true => RequestKind::Rows(SqlDialect::Mysql),
                false => RequestKind::Other,
            };
            sql_statement(text.strip_prefix(&[0, 1]).unwrap_or(text), kind)
        }
        _ => None,
    }
}

fn redis_command(start: &[u8]) -> Option<String> {
    let mut lines = start.strip_prefix(b"*")?.split(|it| *it == b'\n').skip(1);
    lines.next().filter(|length| length.starts_with(b"$"))?;
    Some(as_name(lines.next()?.strip_suffix(b"\r")?)?.to_uppercase())
}

fn http_request(start: &[u8]) -> Option<String> {
    let method = (HTTP_METHODS.into_iter()).find(|it| start.starts_with(it.as_bytes()))?;
    let line = start[method.len()..].strip_prefix(b" /")?;
    let (target, rest) = line.split_at(line.iter().position(|it| *it == b' ')?);
    if !rest.starts_with(b" HTTP/1.") {
        return None;
    }
    let path = target.split(|it| *it == b'?').next()?;
    let parts = path.split(|it| *it == b'/').take(MAX_PATH_PARTS);
    let names = parts.map_while(|part| match part {
        [b'v', b'0'..=b'9'] => str::from_utf8(part).ok(),
        _ => as_name(part),
    });
    Some(format!("{method} /{}", Vec::from_iter(names).join("/")))
}

/// PostgreSQL's Bind has the names of a portal and of a statement. One without a name has just been parsed.
/// Only a statement on rows can have parameters.
fn bound_statement(body: &[u8], on_rows: RequestKind) -> Option<TracedRequest> {
    let mut parts = body.splitn(3, |it| *it == 0).skip(1);
    let name = parts.next()?;
    let is_name = !name.is_empty() && name.iter().all(u8::is_ascii_graphic);
    let name = str::from_utf8(&name[..name.len().min(MAX_WORD)]).ok();
    // The parameters' formats come before their number.
    let has_parameters = parts.next().and_then(|rest| {
        let (formats, rest) = rest.split_first_chunk()?;
        Some(
            rest.get(2 * usize::from(u16::from_be_bytes(*formats))..)?
                .first_chunk()?
                != &[0, 0],
        )
    });
    let kind = if has_parameters == Some(true) {
        on_rows
    } else {
        RequestKind::Other
    };
    Some(TracedRequest::new(
        &format!("EXECUTE {}", name.filter(|_| is_name)?),
        kind,
    ))
}

/// Names a statement by the first verb that reads or changes rows, with its table, or else by its first word.
fn sql_statement(text: &[u8], on_rows: RequestKind) -> Option<TracedRequest> {
    let mut text = text.split(|it| matches!(it, 0 | b'\'')).next()?.to_vec();
    text.retain(|it| !b"\"`".contains(it));
    let words = text.split(|it| it.is_ascii_whitespace() || b"(),;".contains(it));
    let words = Vec::from_iter(words.filter(|it| !it.is_empty()));
    let position = |from: usize, keyword: &str| {
        (from..words.len()).find(|index| words[*index].eq_ignore_ascii_case(keyword.as_bytes()))
    };
    let verbs = [
        ("SELECT", "FROM"),
        ("INSERT", "INTO"),
        ("UPDATE", "UPDATE"),
        ("DELETE", "FROM"),
    ];
    let found = verbs.map(|(verb, link)| Some((position(0, verb)?, verb, link)));
    let Some((index, verb, link)) = found.into_iter().flatten().min() else {
        let name = as_name(words.first()?)?.to_uppercase();
        return Some(TracedRequest::new(&name, RequestKind::Other));
    };
    let link_index = position(index, link);
    let name = match link_index.and_then(|index| as_name(words.get(index + 1)?)) {
        None => verb.to_owned(),
        Some(table) if verb == link => format!("{verb} {table}"),
        Some(table) => format!("{verb} {link} {table}"),
    };
    Some(TracedRequest::new(
        &name,
        link_index.map_or(RequestKind::Other, |_| on_rows),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_named_without_its_keys_and_data() {
        for (bytes, name) in [
            (
                &b"POST /charges HTTP/1.1\r\nHost: x\r\n"[..],
                "POST /charges",
            ),
            (
                b"GET /api/v1/orders/17?a=b HTTP/1.0\r\n",
                "GET /api/v1/orders",
            ),
            (b"PUT /carts/a7f3/items HTTP/1.1\r\n", "PUT /carts"),
            (b"GET /?q=orders HTTP/1.1\r\n", "GET /"),
            (b"*3\r\n$5\r\nlpush\r\n$6\r\norders\r\n", "LPUSH"),
            (b"Q\0\0\0\x0bcommit\0", "COMMIT"),
            (
                b"Q\0\0\0\x20UPDATE t SET a = (SELECT 1 FROM u)\0",
                "UPDATE t",
            ),
            (b"Q\0\0\0\x20SELECT 'from secret'\0", "SELECT"),
            (
                b"P\0\0\0\x40s1\0WITH a AS (INSERT INTO \"orders\"(id)",
                "INSERT INTO orders",
            ),
            (
                b"\x20\0\0\0\x03\0\x01select a from `b` where",
                "SELECT FROM b",
            ),
            (b"\x20\0\0\0\x16DELETE FROM part_17", "DELETE"),
            (b"P\0\0\0\x03UPDATE t SET", "UPDATE t"),
            (b"B\0\0\0\x20\0S_1\0\0\0", "EXECUTE S_1"),
            (b"\x0a\0\0\0\x17\x02\0\0\0\0", "EXECUTE 2"),
        ] {
            assert_eq!(&*TracedRequest::of(bytes).unwrap().name, name);
            for end in 0..bytes.len() {
                let name = TracedRequest::of(&bytes[..end]).map(|it| it.name);
                assert!(name.is_none_or(|it| it.is_ascii()));
            }
        }
    }

    #[test]
    fn only_statements_on_rows_and_http_requests_can_get_errors() {
        use RequestKind::{Http, Http2, Other, Rows};
        let greeting = [
            HTTP2_PREFACE,
            b"\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x04\0\0\0\x01\x83",
        ]
        .concat();
        for (bytes, kind) in [
            (&b"GET / HTTP/1.1\r\n"[..], Http),
            (&greeting, Http2(1)),
            (
                b"\0\0\x04\x08\0\0\0\0\0\0\0\0\x09\0\0\x03\x01\x05\0\0\x01\x01\x82",
                Http2(257),
            ),
            (b"Q\0\0\0\x20SELECT a FROM t1\0", Rows(SqlDialect::Postgres)),
            (b"Q\0\0\0\x20SELECT 1\0", Other),
            (b"Q\0\0\0\x0dROLLBACK\0", Other),
            (
                b"B\0\0\0\x20\0S_1\0\0\x01\0\x01\0\x01",
                Rows(SqlDialect::Postgres),
            ),
            (b"B\0\0\0\x20\0S_1\0\0\0\0\0", Other),
            (
                b"\x17\0\0\0\x03UPDATE stock SET a = 1",
                Rows(SqlDialect::Mysql),
            ),
            (b"\x0e\0\0\0\x03DELETE FROM t", Other),
        ] {
            assert_eq!(
                TracedRequest::of(bytes).unwrap().kind,
                kind,
                "{}",
                bytes.escape_ascii()
            );
        }
    }

    #[test]
    fn other_messages_have_no_name() {
        for bytes in [
            &b"HTTP/1.1 200 OK\r\n"[..],
            b"GET /key\r\n",
            b"GET alice 1\n",
            b"B\0\0\0\x20\0\0\0\0",
            b"PRI * HTTP/2.0\r\n",
            b"\x17\x03\x03\0\x20random",
            b"*2\r\n:1\r\n:2\r\n",
            b"\0\0\x01\x01\0\0\0\x08\x01",
        ] {
            assert_eq!(TracedRequest::of(bytes), None, "{}", bytes.escape_ascii());
        }
    }
}
