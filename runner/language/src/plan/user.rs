//! The Unix user that a guest program runs as.

/// The value of a guest's `user` key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestUser<'a> {
    /// A user name.
    Name(&'a str),
    /// A numeric user ID and group ID.
    Numbers(u32, u32),
}

impl<'a> GuestUser<'a> {
    /// Parses a name such as `postgres` or IDs such as `1000:1000`. Names follow Debian's rules for
    /// service accounts. Returns `None` for anything else.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        if let Some((user, group)) = text.split_once(':') {
            return Some(Self::Numbers(user.parse().ok()?, group.parse().ok()?));
        }
        let first = text.starts_with(|c: char| c.is_ascii_lowercase() || c == '_');
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(c);
        (first && text.len() <= 32 && text.chars().all(plain)).then_some(Self::Name(text))
    }
}

#[cfg(test)]
mod tests {
    use super::GuestUser;

    #[test]
    fn names_and_numbers_are_users() {
        assert_eq!(
            GuestUser::parse("www-data"),
            Some(GuestUser::Name("www-data"))
        );
        assert_eq!(
            GuestUser::parse("1000:50"),
            Some(GuestUser::Numbers(1000, 50))
        );
        for text in [
            "", "a b", "-x", "Root", "x:y", "1:2:3", "../x", "1000", "a:1",
        ] {
            assert_eq!(GuestUser::parse(text), None, "{text:?}");
        }
    }
}
