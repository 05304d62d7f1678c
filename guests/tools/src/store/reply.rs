//! The lines of a key-value adapter. Values are `x` followed by hexadecimal digits.

#[derive(Debug, PartialEq, Eq)]
pub enum AdapterReply<'a> {
    /// It succeeded, with these words as its result.
    Ok(Vec<&'a [u8]>),
    /// It had no effect, as after a conflict.
    Fail,
    Error(String),
}

/// Splits at single spaces quickly, because a value can have megabytes.
pub fn words(line: &[u8]) -> Vec<&[u8]> {
    let (mut rest, mut words) = (
        line.strip_prefix(b"\xef\xbb\xbf")
            .unwrap_or(line)
            .trim_ascii(),
        Vec::new(),
    );
    while !rest.is_empty() {
        let start = rest;
        let length = std::io::BufRead::skip_until(&mut rest, b' ').unwrap_or(0);
        words.extend(Some(start[..length].trim_ascii()).filter(|word| !word.is_empty()));
    }
    words
}

/// Returns the ID of the request, and the reply.
pub fn parse(line: &[u8]) -> Option<(u64, AdapterReply<'_>)> {
    let words = words(line);
    let [id, kind, rest @ ..] = &words[..] else {
        return None;
    };
    let reply = match *kind {
        b"ok" => AdapterReply::Ok(rest.to_vec()),
        b"fail" => AdapterReply::Fail,
        b"error" => AdapterReply::Error(excerpt(&rest.join(&b' '))),
        _ => return None,
    };
    Some((str::from_utf8(id).ok()?.parse().ok()?, reply))
}

pub fn excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(text[..text.len().min(400)].trim_ascii()).into_owned()
}

pub fn encode(value: &[u8], out: &mut Vec<u8>) {
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    out.push(b'x');
    let start = out.len();
    out.resize(start + 2 * value.len(), 0);
    for (pair, byte) in out[start..].as_chunks_mut().0.iter_mut().zip(value) {
        *pair = [digit(byte >> 4), digit(byte & 15)];
    }
}

/// The length and a hash of an encoded value, whatever the case of its digits.
pub fn fingerprint(word: &[u8]) -> Option<String> {
    let digits = word
        .strip_prefix(b"x")
        .filter(|digits| digits.len().is_multiple_of(2))?;
    let (whole, rest) = digits.as_chunks();
    let last = std::array::from_fn(|index| rest.get(index).copied().unwrap_or(0));
    let hash = whole.iter().chain([&last]).fold(0_u64, |hash, bytes| {
        let lowercase = u64::from_le_bytes(*bytes) | 0x2020_2020_2020_2020;
        (hash ^ hash >> 29 ^ lowercase).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    Some(format!("{}:{hash:016x}", digits.len() / 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_tolerate_line_endings_spaces_and_capital_digits() {
        for line in [
            "7 ok k1 x0a\n",
            "7 ok k1 x0a \r\n",
            "\u{feff}7  ok k1  x0a\n",
        ] {
            assert_eq!(
                parse(line.as_bytes()),
                Some((7, AdapterReply::Ok(vec![b"k1", b"x0a"])))
            );
        }
        assert_eq!(
            parse(b"7 error disk full\n"),
            Some((7, AdapterReply::Error("disk full".to_owned())))
        );
        for line in ["", "7", "ok", "7 okay", "x ok", "opening the store"] {
            assert_eq!(parse(line.as_bytes()), None, "{line}");
        }
        assert_eq!(fingerprint(b"x0A1B2C3D4E"), fingerprint(b"x0a1b2c3d4e"));
        assert_eq!([fingerprint(b"0a"), fingerprint(b"x0")], [None, None]);
    }

    #[test]
    fn every_changed_bit_and_every_other_length_changes_the_fingerprint() {
        let print = |value: &[u8]| {
            let mut word = Vec::new();
            encode(value, &mut word);
            fingerprint(&word).unwrap()
        };
        let mut seen =
            std::collections::BTreeSet::from_iter((0..=67).map(|length| print(&[0; 67][..length])));
        for bit in 0..67 * 8 {
            let mut value = [0; 67];
            value[bit / 8] = 1 << (bit % 8);
            assert!(seen.insert(print(&value)), "{bit}");
        }
        assert_eq!(seen.len(), 68 + 67 * 8);
    }
}
