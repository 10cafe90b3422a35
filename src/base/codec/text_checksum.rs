//! The checksum line of a small JSON or TOML file that holds state, such as an identity or a secret.
//!
//! # Invariants
//! 1. Earlier releases ignore the line, and files without it stay valid. An operator who edits a file
//!    deletes the line.
//! 2. The checksum covers all other lines, apart from their indentation and their line endings.
//! 3. One damaged byte never changes the contents unnoticed. If it hides the line, the rest is intact.

use super::Crc32c;

/// The syntax of a file, which determines the form of its checksum line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextSyntax {
    /// A non-empty JSON object with one field on each line. The checksum is its first field.
    Json,
    /// A TOML document. The checksum is a comment on its first line.
    Toml,
}

/// The evidence that a file is intact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TextIntegrity {
    /// The file matches its checksum.
    #[default]
    Verified,
    /// The file has no checksum.
    Unchecked,
}

/// The error for a file that does not match its checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it does not match its checksum (after a deliberate edit, delete the checksum line)")]
pub struct ChecksumMismatch;

impl TextSyntax {
    const fn prefix(self) -> &'static str {
        match self {
            Self::Json => "\"checksum\":",
            Self::Toml => "# checksum:",
        }
    }

    fn line_for<'a>(self, lines: impl Iterator<Item = &'a [u8]>) -> String {
        let covered: Vec<&[u8]> = lines.collect();
        let (prefix, Crc32c(sum)) = (self.prefix(), Crc32c::of(&covered.join(&b'\n')));
        match self {
            Self::Json => format!("{prefix} \"{sum:08x}\","),
            Self::Toml => format!("{prefix} {sum:08x}"),
        }
    }

    /// Returns `text` with its checksum line.
    #[must_use]
    pub fn add_checksum(self, text: &str) -> String {
        let line = self.line_for(lines_of(text.as_bytes()));
        match self {
            Self::Json => text.replacen('\n', &format!("\n  {line}\n"), 1),
            Self::Toml => format!("{line}\n{text}"),
        }
    }

    /// Compares a file with its checksum line.
    ///
    /// # Errors
    /// Returns an error if the file is damaged or truncated.
    pub fn verify(self, file: &[u8]) -> Result<TextIntegrity, ChecksumMismatch> {
        let prefix = self.prefix().as_bytes();
        // The start of a comment is valid TOML, so only this check exposes such a truncation.
        let is_checksum = |line: &&[u8]| line.starts_with(prefix) || prefix.starts_with(line);
        let position = match self {
            Self::Json => lines_of(file).position(|line| line.starts_with(prefix)),
            Self::Toml => lines_of(file).next().filter(is_checksum).map(|_| 0),
        };
        let Some(position) = position else { return Ok(TextIntegrity::Unchecked) };
        let mut lines: Vec<&[u8]> = lines_of(file).collect();
        let stored = lines.remove(position);
        match self.line_for(lines.into_iter()).as_bytes() == stored {
            true => Ok(TextIntegrity::Verified),
            false => Err(ChecksumMismatch),
        }
    }
}

fn lines_of(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    file.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty())
}

#[cfg(test)]
mod tests {
    use super::{TextIntegrity, TextSyntax};

    #[test]
    fn checksum_lines_are_stable() {
        // 0xe3069283 is the check value of CRC-32C.
        assert_eq!(
            TextSyntax::Toml.add_checksum("123456789\n"),
            "# checksum: e3069283\n123456789\n"
        );
        let json = TextSyntax::Json.add_checksum("{\n  \"a\": 1\n}\n");
        assert!(
            json.starts_with("{\n  \"checksum\": \"") && json.ends_with("\",\n  \"a\": 1\n}\n")
        );
    }

    #[test]
    fn line_endings_and_indentation_do_not_matter() {
        for (syntax, text) in [(TextSyntax::Json, "{\n  \"a\": 1\n}"), (TextSyntax::Toml, "a = 1")]
        {
            let saved = syntax.add_checksum(text).replace('\n', "\r\n\t") + "\r\n";

            assert_eq!(syntax.verify(saved.as_bytes()), Ok(TextIntegrity::Verified));
            assert_eq!(syntax.verify(text.as_bytes()), Ok(TextIntegrity::Unchecked));
            assert!(syntax.verify(saved.replace("1\r", "2\r").as_bytes()).is_err());
        }
    }
}
