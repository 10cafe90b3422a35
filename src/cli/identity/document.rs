//! Reading of policy documents from files and standard input.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, ensure};

use quorate_base::types::decode_text;

/// Maximum size of a policy file, in bytes. The server enforces a lower limit for each policy type.
const FILE_BYTES_MAX: u64 = 256 << 10;

/// Reads a policy from `path`, or from standard input if `path` is `-`.
pub(super) fn read_policy(path: &Path) -> anyhow::Result<String> {
    if path == Path::new("-") {
        return decode(std::io::stdin()).context("cannot read the policy from standard input");
    }
    let file = File::open(path).map_err(anyhow::Error::from);
    file.and_then(decode).with_context(|| format!("cannot read policy file '{}'", path.display()))
}

/// Removes the byte order mark and normalizes line endings. The JSON is not reformatted, so the
/// line numbers in the server's errors match the file.
fn decode(source: impl Read) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "it is larger than {} KiB; split the policy into several policies",
        FILE_BYTES_MAX >> 10
    );
    let text = decode_text(bytes)?.replace("\r\n", "\n");
    ensure!(!text.trim().is_empty(), "it is empty; provide a JSON policy document");
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn files_from_windows_editors_are_normalized() {
        let text = "\u{feff}{\r\n}\r\n";
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        assert_eq!(decode(text.as_bytes()).unwrap(), "{\n}\n");
        assert_eq!(decode(utf16.as_slice()).unwrap(), "{\n}\n");
    }

    #[test]
    fn empty_and_endless_input_is_rejected() {
        assert!(decode(&b" \n"[..]).unwrap_err().to_string().contains("empty"));
        assert!(decode(std::io::repeat(b' ')).unwrap_err().to_string().contains("larger"));
    }
}
