//! The small files that every disk of a server stores: its label, the generated settings and the
//! self-signed certificate. Any call here may block indefinitely.
//!
//! # Invariants
//! 1. Writes use the descriptor through which the label was read, so they cannot reach the file system
//!    below a disk that was unmounted in between.
//! 2. The label has a second copy, because no other disk can tell which disk this one is. The copy
//!    counts only beside a damaged label, and never without a label.
//! 3. A file is set aside instead of overwritten if it may hold a secret or a key that the server lacks.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat, open, openat, renameat};

use quorate_base::codec::{Crc32c, TextIntegrity, TextSyntax};
use quorate_base::env::log;
use quorate_node::config::GeneratedSettings;

use super::label::{FORMAT, Label, ServerRecord};

pub(super) const LABEL_FILE: &str = "server.json";
/// Earlier releases ignore every name that starts with that of the label.
pub(super) const LABEL_COPY_FILE: &str = "server.json.copy";
const SETTINGS_FILE: &str = "node.toml";
const TEMPORARY_FILE: &str = ".server.new";
const CERTIFICATE_FILES: [&str; 2] = ["tls/cert.pem", "tls/key.pem"];
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A self-signed certificate and its key, which all nodes of a server must share.
pub(super) type Certificate = [String; 2];

/// A label as a disk stores it.
pub(super) struct StoredLabel {
    pub(super) label: Label,
    pub(super) integrity: TextIntegrity,
}

/// The open directory of a disk.
pub(super) struct Directory {
    pub(super) file: File,
    path: PathBuf,
}

/// Parses a label, or returns `None` if it is damaged. The parser's message could quote a secret.
fn parse_label(file: &[u8]) -> io::Result<Option<StoredLabel>> {
    let Ok(integrity) = TextSyntax::Json.verify(file) else { return Ok(None) };
    match serde_json::from_slice::<Label>(file).ok().filter(|it| it.format == FORMAT) {
        None if integrity == TextIntegrity::Verified => {
            Err(io::Error::other(format!("{LABEL_FILE} is from a newer release")))
        }
        label => Ok(label.map(|label| StoredLabel { label, integrity })),
    }
}

fn label_text(label: &Label) -> io::Result<String> {
    Ok(TextSyntax::Json.add_checksum(&(serde_json::to_string_pretty(label)? + "\n")))
}

impl Directory {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = open(path, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?.into();
        Ok(Self { file, path: path.to_owned() })
    }

    fn read(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let file = match openat(&self.file, name, OFlags::CLOEXEC, Mode::empty()) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => File::from(opened?),
        };
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).map(|_| Some(bytes))
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
        let mode = Mode::from_raw_mode(if name == CERTIFICATE_FILES[0] { 0o644 } else { 0o600 });
        let mut file = File::from(openat(&self.file, TEMPORARY_FILE, flags, mode)?);
        // The file may be left over from a write with other permissions.
        rustix::fs::fchmod(&file, mode)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        renameat(&self.file, TEMPORARY_FILE, &self.file, name)?;
        self.file.sync_all()
    }

    /// Makes the file `name` hold `text`. Other contents are set aside unless they are `expendable`.
    fn store(
        &self,
        name: &str,
        text: &str,
        is_expendable: &dyn Fn(&[u8]) -> bool,
    ) -> io::Result<()> {
        // The contents of a file with a bad sector are lost in any case.
        match self.read(name).ok().flatten() {
            Some(old) if old == text.as_bytes() => return Ok(()),
            Some(old) if !old.is_empty() && !is_expendable(&old) => {
                let kept = format!("{name}.differing-{:08x}", Crc32c::of(&old).0);
                self.write(&kept, &old)?;
                log::warn!(
                    disk = %self.path.display(),
                    file = name,
                    kept,
                    "replaced a file that is corrupt or has another secret"
                );
            }
            Some(_) | None => {}
        }
        self.write(name, text.as_bytes())
    }

    /// Returns the label, or `None` if the directory has none.
    pub(super) fn label(&self) -> io::Result<Option<StoredLabel>> {
        let damage = match self.read(LABEL_FILE) {
            Ok(None) => return Ok(None),
            Ok(Some(file)) => match parse_label(&file)? {
                Some(stored) => return Ok(Some(stored)),
                None => {
                    io::Error::other(format!("{LABEL_FILE} is corrupt or from a newer release"))
                }
            },
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                error
            }
            Err(error) => return Err(error),
        };
        let copy = self.read(LABEL_COPY_FILE)?.map(|file| parse_label(&file)).transpose()?;
        copy.flatten().map(Some).ok_or(damage)
    }

    pub(super) fn write_label(&self, label: &Label) -> io::Result<()> {
        self.write(LABEL_FILE, label_text(label)?.as_bytes())
    }

    /// Returns the generated settings, if they are readable.
    pub(super) fn settings(&self) -> Option<GeneratedSettings> {
        GeneratedSettings::parse(&self.read(SETTINGS_FILE).ok()??).ok()
    }

    pub(super) fn certificate(&self) -> Option<Certificate> {
        let text = |name| Some(String::from_utf8_lossy(&self.read(name).ok()??).into_owned());
        let files = CERTIFICATE_FILES.map(text);
        files.iter().any(Option::is_some).then(|| files.map(Option::unwrap_or_default))
    }

    /// Brings the files up to date, if this is a disk of `server`.
    pub(super) fn update(
        &self,
        server: &ServerRecord,
        certificate: Option<&Certificate>,
    ) -> io::Result<()> {
        let is_due = |StoredLabel { label, .. }: &StoredLabel| {
            server.owns(label) && label.server.generation <= server.generation
        };
        let Some(stored) = self.label()?.filter(is_due) else { return Ok(()) };
        let (settings, old) = (&server.settings, &stored.label.server);
        // `quorate secret drop` erases a generated secret that a configured one has replaced.
        let was_dropped = !settings.has_secret() && old.generation < server.generation;
        let is_known = |it: &GeneratedSettings| was_dropped || settings.retains_secret_of(it);
        let is_known_settings =
            |file: &[u8]| GeneratedSettings::parse(file).is_ok_and(|it| is_known(&it));
        self.store(SETTINGS_FILE, &settings.to_file()?.1, &is_known_settings)?;
        if let Some([certificate, key]) = certificate {
            // If the directory does not exist afterwards, the write reports it.
            let _created = mkdirat(&self.file, "tls", Mode::from_raw_mode(0o755));
            self.store(CERTIFICATE_FILES[1], key, &|_| false)?;
            self.store(CERTIFICATE_FILES[0], certificate, &|_| false)?;
        }
        let is_known_label = |file: &[u8]| {
            parse_label(file).ok().flatten().is_some_and(|it| is_known(&it.label.server.settings))
        };
        let text = label_text(&server.label(stored.label.disk))?;
        settings.erase_stale_copies(&old.settings, &self.path)?;
        self.store(LABEL_COPY_FILE, &text, &is_known_label)?;
        self.store(LABEL_FILE, &text, &is_known_label)
    }
}
