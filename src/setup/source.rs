//! A setup file on this machine, with the variables and files that it refers to.
//!
//! The process that is given the file resolves those references. A node that receives a file through
//! the admin API therefore never reads its own files or variables for the sender.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::time::UNIX_EPOCH;

use quorate_admin::admin_api::SetupRequest;
use quorate_base::types::decode_text;

use super::error::SetupError;
use super::file::{BYTES_MAX, Declaration};
use super::history::Digest;

/// A valid setup file.
pub struct SetupFile {
    /// The file as the admin API takes it.
    pub request: SetupRequest,
    pub(super) declaration: Declaration,
    /// The latest change to the file or to a file that it refers to, in Unix milliseconds.
    pub(super) modified: u64,
}

/// Returns the text of a file and the time of its last change.
fn read_text(path: &Path) -> Result<(String, u64), String> {
    let read = || {
        let file = std::fs::File::open(path)?;
        let age = file.metadata()?.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut bytes = Vec::new();
        file.take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
        if bytes.len() > BYTES_MAX {
            return Err(std::io::Error::other("it is larger than 2 MiB"));
        }
        let text = decode_text(bytes).map_err(std::io::Error::other)?;
        Ok((text, u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
    };
    read().map_err(|error: std::io::Error| match error.kind() {
        // Docker creates a directory in place of a bind mount's missing source.
        std::io::ErrorKind::IsADirectory => {
            format!(
                "cannot read '{}': it is a directory; check the source of the mount",
                path.display()
            )
        }
        _ => format!("cannot read '{}': {error}", path.display()),
    })
}

impl SetupFile {
    /// Reads and checks the file at `path`. Relative paths in it start at its directory. This function
    /// blocks.
    ///
    /// # Errors
    /// Returns [`SetupError::Invalid`] if the file is invalid, or if something that it names is missing.
    pub fn read(path: &Path) -> Result<Self, SetupError> {
        let (text, mut modified) = read_text(path).map_err(SetupError::without_line)?;
        let directory = path.parent().filter(|it| !it.starts_with("/dev")).unwrap_or(Path::new(""));
        let (mut inputs, mut bytes) = (BTreeMap::new(), 0);
        let mut resolve = |reference: &str| {
            let value = match reference.split_once(':') {
                Some(("file", name)) => {
                    let (text, time) = read_text(&directory.join(name))?;
                    modified = modified.max(time);
                    Some(text.trim().to_owned())
                        .filter(|it| !it.is_empty())
                        .ok_or(format!("the file '{name}' is empty"))?
                }
                other => {
                    let name = other.unwrap_or_default().1;
                    let value = std::env::var(name).ok().filter(|it| !it.trim().is_empty());
                    let value =
                        value.ok_or(format!("the variable {name} is not set, or is empty"))?;
                    value.trim_end_matches(['\r', '\n']).to_owned()
                }
            };
            bytes += value.len();
            inputs.insert(reference.to_owned(), value.clone());
            within_limit(bytes).map(|()| value)
        };
        let mut declaration = Declaration::parse(&text, &mut resolve)?;
        let (names, values): (Vec<&String>, Vec<&String>) =
            inputs.iter().filter(|it| it.0.starts_with("env:")).unzip();
        declaration.variables = [names, values].map(|it| Digest::of("", &serde_json::json!(it)));
        // Links stay unresolved, because their destination often changes with each version.
        let path = std::path::absolute(path).ok().filter(|it| !it.starts_with("/dev"));
        let path = path.map(|it| it.to_string_lossy().into_owned());
        let request = SetupRequest { text, inputs, path, ..<_>::default() };
        Ok(Self { request, declaration, modified })
    }
}

fn within_limit(bytes: usize) -> Result<(), String> {
    if bytes > BYTES_MAX {
        Err("the variables and files are larger than 2 MiB together".to_owned())
    } else {
        Ok(())
    }
}

/// Parses a file that another process has read.
pub(super) fn parse_request(request: &SetupRequest) -> Result<Declaration, SetupError> {
    let mut bytes = 0;
    Declaration::parse(&request.text, &mut |reference| {
        let value = request
            .inputs
            .get(reference)
            .ok_or(format!("the request has no input '{reference}'"))?;
        bytes += value.len();
        within_limit(bytes).map(|()| value.clone())
    })
}
