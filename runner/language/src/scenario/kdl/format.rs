//! The KDL formatter behind `chaosrun fmt`. It changes only indentation, spaces, blank lines and
//! redundant semicolons, and preserves comments, quoting and number notation.

use super::lexer::{KdlToken, KdlTokenKind, tokens};

const INDENT: &str = "    ";

/// Formats valid KDL. Unrecognized tokens are copied unchanged.
#[must_use]
pub fn format(text: &str) -> String {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut formatter = KdlFormatter {
        text,
        out: String::with_capacity(text.len()),
        depth: 0,
        line_empty: true,
        blank_lines: 0,
        spaced: false,
        gap: 0,
        continued: 0,
    };
    let tokens = tokens(text);
    for (index, token) in tokens.iter().enumerate() {
        formatter.token(*token, &tokens[index + 1..]);
    }
    while formatter.out.ends_with(['\n', ' ']) {
        formatter.out.pop();
    }
    if !formatter.out.is_empty() {
        formatter.out.push('\n');
    }
    formatter.out
}

struct KdlFormatter<'a> {
    text: &'a str,
    out: String,
    depth: usize,
    /// Whether the current output line is still empty.
    line_empty: bool,
    /// The number of pending blank lines. At most one is written.
    blank_lines: usize,
    /// Whether to write a space before the next token.
    spaced: bool,
    /// The number of spaces before the current token in the input.
    gap: usize,
    /// The extra indentation: 1 on a continuation line, otherwise 0.
    continued: usize,
}

impl KdlFormatter<'_> {
    fn token(&mut self, token: KdlToken, following: &[KdlToken]) {
        let raw = &self.text[token.start..token.end];
        match token.kind {
            KdlTokenKind::Space => {
                self.spaced = true;
                self.gap = raw.chars().count();
                return;
            }
            KdlTokenKind::Newline => self.newline(),
            KdlTokenKind::Continuation => {
                self.write(if raw.contains("//") || raw.contains("/*") {
                    raw.trim_end()
                } else {
                    "\\"
                });
                self.newline();
                self.continued = 1;
            }
            KdlTokenKind::Semicolon => self.semicolon(following),
            KdlTokenKind::Equals => {
                self.spaced = false;
                self.write("=");
                self.glue();
            }
            KdlTokenKind::Open => {
                self.spaced = true;
                self.write("{");
                self.depth += 1;
                self.spaced = true;
            }
            KdlTokenKind::Close => {
                self.depth = self.depth.saturating_sub(1);
                self.blank_lines = 0;
                self.spaced = true;
                // Write an empty block as `{}`.
                if self.out.ends_with('{') && !self.line_empty {
                    self.spaced = false;
                }
                self.write("}");
            }
            KdlTokenKind::LineComment => {
                // Preserve the alignment of trailing comments.
                if !self.line_empty {
                    let blanks = self.gap.max(1);
                    self.out.extend(std::iter::repeat_n(' ', blanks));
                    self.spaced = false;
                }
                self.write(raw.trim_end());
            }
            KdlTokenKind::Slashdash | KdlTokenKind::ParenOpen => {
                self.write(raw);
                self.glue();
            }
            KdlTokenKind::ParenClose => {
                self.glue();
                self.write(raw);
            }
            _ => {
                // Remove spaces around `=`.
                if self.out.ends_with('=') && token.kind != KdlTokenKind::BlockComment {
                    self.spaced = false;
                }
                self.write(raw);
            }
        }
        self.gap = 0;
    }

    /// Suppresses the space before the next token.
    fn glue(&mut self) {
        self.spaced = false;
    }

    fn newline(&mut self) {
        if self.line_empty {
            self.blank_lines += 1;
        } else {
            self.out.push('\n');
            self.line_empty = true;
            self.blank_lines = 0;
        }
        self.spaced = false;
        self.continued = 0;
    }

    /// Writes a semicolon, unless it is redundant at the end of a line or before a brace.
    fn semicolon(&mut self, following: &[KdlToken]) {
        let next = following
            .iter()
            .find(|t| !matches!(t.kind, KdlTokenKind::Space | KdlTokenKind::BlockComment));
        let ends_line = next.is_none_or(|t| {
            matches!(
                t.kind,
                KdlTokenKind::Newline
                    | KdlTokenKind::LineComment
                    | KdlTokenKind::Close
                    | KdlTokenKind::Semicolon
            )
        });
        if !ends_line && !self.line_empty {
            self.out.push(';');
        }
        self.spaced = true;
    }

    fn write(&mut self, text: &str) {
        if self.line_empty {
            // Drop blank lines at the start of a block or of the file.
            let opened = self.out.is_empty() || self.out.ends_with("{\n");
            if self.blank_lines > 0 && !opened {
                self.out.push('\n');
            }
            for _ in 0..self.depth + self.continued {
                self.out.push_str(INDENT);
            }
        } else if self.spaced {
            self.out.push(' ');
        }
        self.line_empty = false;
        self.blank_lines = 0;
        self.spaced = false;
        self.out.push_str(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_is_tidied_and_content_is_kept() {
        let messy = [
            "\n\n// top\nscenario   \"a\"   schema =1 {\n\n",
            "  node \"n1\" {memory \"1_0MiB\";vcpus 0x1;}\n\n\n\n",
            "      disk \"d\" /* why */ size=\"1MiB\"   // end  \n  -x {}\n}\n\n",
        ];
        let tidy = [
            "// top\nscenario \"a\" schema=1 {\n",
            "    node \"n1\" { memory \"1_0MiB\"; vcpus 0x1 }\n\n",
            "    disk \"d\" /* why */ size=\"1MiB\"   // end\n    -x {}\n}\n",
        ];
        assert_eq!(format(&messy.concat()), tidy.concat());
        assert_eq!(format(&tidy.concat()), tidy.concat());
    }

    #[test]
    fn strings_of_several_lines_and_continuations_stay() {
        let text = "a \"\"\"\n    x\n      y\n    \"\"\"\nb 1 \\\n    2\n/-c 1\n";
        assert_eq!(format(text), text);
    }
}
