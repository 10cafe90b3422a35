//! Escaping of untrusted text for HTML and for terminals.

use std::fmt;

/// Text that is escaped for HTML and SVG elements and for quoted attributes.
#[derive(Clone, Copy, Debug)]
pub struct Escaped<'a>(pub &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.chars() {
            match character {
                '&' => f.write_str("&amp;")?,
                '<' => f.write_str("&lt;")?,
                '>' => f.write_str("&gt;")?,
                '"' => f.write_str("&quot;")?,
                '\'' => f.write_str("&#39;")?,
                _ => write!(f, "{}", visible(character))?,
            }
        }
        Ok(())
    }
}

/// Returns `text` as a single line without control characters.
#[must_use]
pub fn plain(text: &str) -> String {
    text.chars().map(visible).collect()
}

/// Truncates `text` to `chars_max` characters, including an ellipsis.
#[must_use]
pub fn shortened(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let prefix: String = text.chars().take(chars_max.saturating_sub(1)).collect();
    format!("{}\u{2026}", prefix.trim_end())
}

// Bidirectional control characters are replaced because they can disguise text.
fn visible(character: char) -> char {
    match character {
        '\n' | '\t' => ' ',
        '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => '\u{fffd}',
        character if character.is_control() => '\u{fffd}',
        character => character,
    }
}

#[cfg(test)]
mod tests {
    use super::{Escaped, plain, shortened};

    #[test]
    fn markup_and_control_characters_are_escaped() {
        let hostile = "</title><script>alert('1')</script>&\"\u{1b}[2J\u{202e}\0\n";

        let escaped = Escaped(hostile).to_string();

        assert_eq!(
            escaped,
            "&lt;/title&gt;&lt;script&gt;alert(&#39;1&#39;)&lt;/script&gt;&amp;&quot;\u{fffd}[2J\
             \u{fffd}\u{fffd} "
        );
        assert_eq!(plain("a\u{1b}[31mb\nc"), "a\u{fffd}[31mb c");
    }

    #[test]
    fn truncation_respects_character_boundaries() {
        assert_eq!(shortened("äöü", 3), "äöü");
        assert_eq!(shortened("äöüß", 3), "äö\u{2026}");
    }
}
