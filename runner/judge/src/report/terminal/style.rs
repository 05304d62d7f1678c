//! Colors and line widths of terminal output.

/// The color and width settings of a terminal report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalStyle {
    /// Whether to use ANSI colors.
    pub color: bool,
    /// The terminal width in columns. `None` disables truncation.
    pub width: Option<usize>,
}

/// The role of a piece of text, which selects its color.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TextRole {
    Good,
    Bad,
    Inconclusive,
    Note,
    Fault,
    Bold,
    Dim,
}

impl TerminalStyle {
    /// No colors and no truncation, as for a file.
    pub const PLAIN: Self = Self {
        color: false,
        width: None,
    };

    pub(super) fn paint(self, paint: TextRole, text: &str) -> String {
        if !self.color {
            return text.to_owned();
        }
        let code = match paint {
            TextRole::Good => "1;32",
            TextRole::Bad => "1;31",
            TextRole::Inconclusive => "1;33",
            TextRole::Note => "1;36",
            TextRole::Fault => "35",
            TextRole::Bold => "1",
            TextRole::Dim => "2",
        };
        format!("\u{1b}[{code}m{text}\u{1b}[0m")
    }

    pub(super) fn bold(self, text: &str) -> String {
        self.paint(TextRole::Bold, text)
    }

    pub(super) fn dim(self, text: &str) -> String {
        self.paint(TextRole::Dim, text)
    }

    /// Truncates a line to fit after `used` columns. At least 20 columns are kept, since a wrapped
    /// line is more useful than an empty one.
    pub(super) fn fit(self, line: &str, used: usize) -> String {
        let Some(width) = self.width else {
            return line.to_owned();
        };
        let available = width.saturating_sub(used).max(20);
        if line.chars().count() <= available {
            return line.to_owned();
        }
        line.chars().take(available - 1).chain(['…']).collect()
    }

    /// Truncates a line to the terminal's width.
    #[must_use]
    pub fn cut(self, line: &str) -> String {
        self.fit(line, 0)
    }

    /// A horizontal rule.
    pub(super) fn rule(self) -> String {
        "─".repeat(self.width.unwrap_or(80).clamp(20, 100))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_cut_to_the_columns_that_are_left() {
        let style = TerminalStyle {
            color: false,
            width: Some(50),
        };
        assert_eq!(style.fit(&"x".repeat(60), 20).chars().count(), 30);
        assert_eq!(
            TerminalStyle::PLAIN
                .fit(&"x".repeat(60), 20)
                .chars()
                .count(),
            60
        );
    }
}
