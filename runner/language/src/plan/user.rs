//! Who runs a guest.

/// A user as scenarios write it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GuestUser<'a> {
    /// By name.
    Name(&'a str),
    /// By the numbers of the user and the group.
    Numbers(u32, u32),
}

impl<'a> GuestUser<'a> {
    /// `postgres` or `1000:1000`; none if it is neither. Names are those that Debian gives to services.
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
