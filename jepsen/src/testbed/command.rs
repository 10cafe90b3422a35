//! Helpers that run system commands.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

/// Runs a command and waits for it to exit.
///
/// # Errors
/// Returns an error if the command cannot be started or fails. The error includes the command's
/// stderr.
pub(crate) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{program} {} failed ({}): {}",
        arguments.join(" "),
        output.status,
        stderr.trim()
    );
    Ok(())
}

/// Returns whether `program` exists on the `PATH` or in a system `sbin` directory.
#[must_use]
pub(super) fn exists(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin"].map(std::path::PathBuf::from);
    std::env::split_paths(&path).chain(system).any(|directory| directory.join(program).is_file())
}

/// Returns a path as an argument for [`run`].
pub(crate) fn path_str(path: &Path) -> anyhow::Result<&str> {
    path.to_str().with_context(|| format!("path {} is not valid UTF-8", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{exists, run};

    #[test]
    fn failed_command_reports_its_stderr() {
        let error = run("sh", &["-c", "echo the disk is full >&2; exit 3"]).err().unwrap();

        assert!(error.to_string().contains("the disk is full"), "{error}");
        assert!(run("true", &[]).is_ok());
    }

    #[test]
    fn exists_searches_the_path() {
        assert!(exists("sh"));
        assert!(!exists("no-such-command-anywhere"));
    }
}
