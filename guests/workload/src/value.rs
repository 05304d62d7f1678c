//! Stored values. A history has only numbers; a server stores each with filler that depends on it, so that
//! sizes vary and corruption shows.

use serde_json::Value;

#[derive(Debug, Clone, Copy)]
pub enum ValueCodec {
    Fixed(u64),
    /// Sizes from this one down to a 128th of it.
    Mixed(u64),
    /// Like `Mixed`, but only one value in 32 comes near `most`, and the filler varies. The values up to
    /// `aged_until` are written before `most` is drawn.
    Wide {
        most: u64,
        aged_until: u64,
    },
}

fn scramble(number: u64) -> u64 {
    (number ^ number >> 29)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .wrapping_add(1)
}

impl ValueCodec {
    pub fn size(self, value: u64) -> usize {
        match self {
            Self::Fixed(bytes) => bytes as usize,
            Self::Mixed(most) => (most >> (scramble(value) >> 61)) as usize,
            Self::Wide { aged_until, .. } if value <= aged_until => Self::Mixed(2048).size(value),
            Self::Wide { most, .. } => match scramble(scramble(value)) >> 57 {
                shift @ 0..4 => (most >> shift) as usize,
                _ => Self::Mixed(most.min(2048)).size(value),
            },
        }
    }

    /// The number followed by letters, which need no quoting in SQL, JSON or URLs.
    pub fn encode(self, value: u64) -> String {
        let (mut text, mut state) = (value.to_string().into_bytes(), value);
        let size = self.size(value).max(text.len());
        // Some fillers compress well, and others have capital letters too.
        let style = if let Self::Wide { .. } = self {
            value % 4
        } else {
            0
        };
        let capitals = if style == 1 { 0x2020_2020_2020_2020 } else { 0 };
        while text.len() < size {
            state = scramble(if style == 2 { value } else { state });
            let letters = (state & 0x0f0f_0f0f_0f0f_0f0f) + 0x6161_6161_6161_6161;
            text.extend_from_slice(&(letters ^ state & capitals).to_le_bytes());
        }
        text.truncate(size);
        String::from_utf8(text).expect("it has only digits and letters")
    }

    /// The number in a stored value. Anything else becomes a string, which no checker finds among the writes.
    pub fn decode(self, stored: impl AsRef<[u8]>) -> Value {
        let stored = stored.as_ref();
        let digits = stored
            .iter()
            .take_while(|byte| byte.is_ascii_digit())
            .count();
        match String::from_utf8_lossy(&stored[..digits]).parse() {
            Ok(value) if self.encode(value).as_bytes() == stored => value.into(),
            _ => format!("corrupt: {:.40}", String::from_utf8_lossy(stored)).into(),
        }
    }

    pub fn decode_option(self, stored: Option<impl AsRef<[u8]>>) -> Value {
        stored.map_or(Value::Null, |stored| self.decode(stored))
    }

    pub fn decode_list(self, stored: impl IntoIterator<Item: AsRef<[u8]>>) -> Value {
        stored.into_iter().map(|one| self.decode(one)).collect()
    }
}

/// Turns strings that spell a number or a boolean into one, for servers that store only text.
pub fn unquote(value: Value) -> Value {
    match value {
        Value::String(text) => match (text.parse::<i64>(), text.parse::<bool>()) {
            // IDs such as `007` and `7` must stay distinct.
            (Ok(number), _) if number.to_string() == text => number.into(),
            (_, Ok(flag)) => flag.into(),
            _ => text.into(),
        },
        Value::Array(items) => items.into_iter().map(unquote).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, value)| (name, unquote(value)))
            .collect(),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_round_trips_and_any_damage_shows() {
        for value in (1..2000).step_by(37) {
            for codec in [
                ValueCodec::Fixed(0),
                ValueCodec::Fixed(61),
                ValueCodec::Mixed(300),
                ValueCodec::Wide {
                    most: 300,
                    aged_until: 0,
                },
            ] {
                let stored = codec.encode(value).into_bytes();
                assert_eq!(codec.decode(&stored), value);
                for at in 0..stored.len() {
                    let mut damaged = stored.clone();
                    damaged[at] ^= 1;
                    assert_ne!(codec.decode(damaged), value);
                    assert_ne!(codec.decode(&stored[..at]), value);
                }
            }
            assert_eq!(ValueCodec::Fixed(61).encode(value).len(), 61);
        }
    }
}
