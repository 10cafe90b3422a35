//! The export file, which contains a cluster's buckets, settings, identities, targets and encryption
//! keys. This module performs no I/O.
//!
//! The entries are encrypted together with AES-256-GCM, under a key that is derived from a passphrase
//! with Argon2id, or from the cluster secret. A separate checksum distinguishes a corrupt file from a
//! wrong passphrase.

use argon2::{Algorithm, Argon2, Block, Params, Version};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};
use ring::hmac;
use serde::{Deserialize, Serialize};

use quorate_base::codec::{decode_message, encode_message};
use quorate_base::env::{Entropy, UnixMillis, blocking};
use quorate_base::types::decode_text_lossy;
use quorate_cluster::membership::facts::CURRENT_REVISION;
use quorate_cluster::tables::Outcome;
use quorate_macros::boxed;

use super::entries::{Entry, EntryKey};
use super::error::RegistryError;
use super::identities::Secret;
use super::secret_box::{SecretBox, SecretRole};
use super::secret_rotation::ROTATION_MARKER_ID;
use super::service::Registry;
use super::site_rows::{SESSION_KEY_ID, is_local_row};
use super::upgrade_hold::UPGRADE_ROW_ID;

const FORMAT_NAME: &str = "quorate-export";
/// The version of the file format. It also determines the parameters of Argon2id.
const FORMAT_VERSION: u32 = 1;
/// The memory, passes and lanes of Argon2id: the second recommendation of RFC 9106, section 4.
const ARGON2: (u32, u32, u32) = (64 << 10, 3, 4);
/// The minimum length of a passphrase, in bytes of UTF-8.
const PASSPHRASE_BYTES_MIN: usize = 8;

/// The secret from which the key of an export is derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportProtection {
    /// A passphrase that the operator chose.
    Passphrase,
    /// The `cluster.secret` of the exporting cluster.
    ClusterSecret,
}

/// An export of the buckets, settings, identities, targets and encryption keys of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportFile {
    /// The text `quorate-export`.
    pub format: String,
    /// The version of the format, which is 1.
    pub version: u32,
    /// The time of the export, in Unix milliseconds.
    pub created_unix_ms: u64,
    /// The ID of the exporting cluster.
    pub cluster_id: String,
    /// The names of the entries, for people.
    pub contents: Vec<String>,
    /// The names of the entries that are missing, because the cluster could not decrypt them.
    pub omitted: Vec<String>,
    /// The secret from which the key is derived.
    pub protection: ExportProtection,
    /// The salt of the key derivation, in hexadecimal.
    pub salt: String,
    /// The encrypted entries, in Base64.
    pub data: String,
    /// The SHA-256 checksum of all other fields, in hexadecimal.
    pub sha256: String,
}

/// A key that was derived from a passphrase. It lets a cluster write exports without storing the
/// passphrase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExportKey {
    salt: String,
    /// The key, in hexadecimal.
    key: Secret,
}

impl ExportKey {
    /// Derives the key. This needs 64 MiB and blocks the thread.
    #[must_use]
    pub fn derive(passphrase: &str, salt: String) -> Option<Self> {
        let (mut key, (memory, passes, lanes)) = ([0; 32], ARGON2);
        let params = Params::new(memory, passes, lanes, Some(key.len())).ok()?;
        let blocks = vec![Block::default(); params.block_count()];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into_with_memory(
                passphrase.as_bytes(),
                salt.as_bytes(),
                &mut key,
                blocks,
            )
            .ok()?;
        Some(Self { salt, key: Secret(hex::encode(key)) })
    }

    /// Returns the salt, which is not secret.
    #[must_use]
    pub fn salt(&self) -> &str {
        &self.salt
    }

    /// Returns an independent key for `purpose`.
    #[must_use]
    pub fn subkey(&self, purpose: &str) -> [u8; 32] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.key.0.as_bytes());
        hmac::sign(&key, purpose.as_bytes()).as_ref().first_chunk().copied().unwrap_or_default()
    }

    fn cipher(&self) -> Result<SecretBox, ExportError> {
        let cipher = hex::decode(&self.key.0).ok().and_then(|key| SecretBox::new(&key).ok());
        cipher.ok_or_else(|| internal("the key of the export is invalid"))
    }
}

/// The reason why an export cannot be written or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportError {
    /// The text is not an export.
    #[error("the file is not an export; create one with 'quorate cluster export'")]
    NotAnExport,
    /// The text ends too early.
    #[error("the file is truncated; use a complete copy of the export")]
    Truncated,
    /// The contents do not match the checksum, or cannot be decoded.
    #[error("the export is corrupt or was edited ({0}); use another copy of the file")]
    Corrupt(&'static str),
    /// A later release wrote the file.
    #[error("the export has format version {0}, which this release cannot read; upgrade first")]
    UnknownVersion(u64),
    /// The passphrase of a new export is too short.
    #[error(
        "the passphrase must have at least {PASSPHRASE_BYTES_MIN} characters, or as many bytes in UTF-8"
    )]
    WeakPassphrase,
    /// The file needs a passphrase, and none was given.
    #[error("the export is protected by a passphrase; provide it with --passphrase-file")]
    PassphraseRequired,
    /// The passphrase does not decrypt the file.
    #[error("the passphrase is wrong; the file itself is intact")]
    WrongPassphrase,
    /// No available cluster secret decrypts the file.
    #[error(
        "the export is protected by another cluster.secret; provide the cluster.secret of the \
         exporting cluster with --passphrase-file"
    )]
    WrongClusterSecret,
    /// The registry cannot serve the request.
    #[error(transparent)]
    Registry(#[from] RegistryError),
}

fn internal(reason: &str) -> ExportError {
    RegistryError::Internal { reason: reason.to_owned() }.into()
}

impl ExportFile {
    /// Parses a file and verifies its checksum. The text may have a byte order mark and any line
    /// endings, and may be UTF-16, as Windows PowerShell writes redirected output.
    ///
    /// # Errors
    /// Returns an [`ExportError`] that says what is wrong with the file.
    pub fn parse(bytes: &[u8]) -> Result<Self, ExportError> {
        let text = decode_text_lossy(bytes);
        let value: serde_json::Value = serde_json::from_str(&text).map_err(|error| match () {
            () if error.is_eof() => ExportError::Truncated,
            () if text.contains(FORMAT_NAME) => ExportError::Corrupt("it is not valid JSON"),
            () => ExportError::NotAnExport,
        })?;
        if value.get("format").is_none_or(|name| name != FORMAT_NAME) {
            return Err(ExportError::NotAnExport);
        }
        let version = value.get("version").and_then(serde_json::Value::as_u64);
        if let Some(version) = version.filter(|it| *it != u64::from(FORMAT_VERSION)) {
            return Err(ExportError::UnknownVersion(version));
        }
        let file: Self = serde_json::from_value(value)
            .map_err(|_| ExportError::Corrupt("a field is missing or invalid"))?;
        file.verify().map(|()| file)
    }

    /// Returns every field except the data and the checksum, which the encryption authenticates.
    fn header(&self) -> String {
        let fields = (
            (&self.format, self.version, self.created_unix_ms, &self.cluster_id),
            (&self.contents, &self.omitted, self.protection, &self.salt),
        );
        serde_json::to_string(&fields).unwrap_or_default()
    }

    fn checksum(&self) -> String {
        hex::encode(digest(&SHA256, (self.header() + &self.data).as_bytes()))
    }

    fn verify(&self) -> Result<(), ExportError> {
        match () {
            () if self.format != FORMAT_NAME => Err(ExportError::NotAnExport),
            () if self.version != FORMAT_VERSION => {
                Err(ExportError::UnknownVersion(self.version.into()))
            }
            () if self.sha256 != self.checksum() => {
                Err(ExportError::Corrupt("its checksum does not match"))
            }
            () => Ok(()),
        }
    }

    fn seal(
        mut self,
        entries: &[Entry],
        (cipher, role): (&SecretBox, SecretRole),
        entropy: &dyn Entropy,
    ) -> Result<Self, ExportError> {
        let plaintext = encode_message(&entries).map_err(RegistryError::from)?;
        let sealed = cipher.seal_token(role, &self.header(), &plaintext, entropy);
        self.data = STANDARD.encode(sealed.map_err(|_| internal("cannot encrypt the export"))?);
        self.sha256 = self.checksum();
        Ok(self)
    }

    /// Returns the entries, or `None` if `cipher` has the wrong key.
    fn open(&self, cipher: &SecretBox) -> Result<Option<Vec<Entry>>, ExportError> {
        let corrupt = || ExportError::Corrupt("its data cannot be decoded");
        let sealed = STANDARD.decode(&self.data).map_err(|_| corrupt())?;
        let plaintext = cipher.open_token(&self.header(), &sealed).ok();
        plaintext.map(|bytes| decode_message(&bytes).map_err(|_| corrupt())).transpose()
    }
}

/// Returns whether a row of the credentials table has a meaning in another cluster.
fn is_exported(id: &str) -> bool {
    !(is_local_row(id) || id == SESSION_KEY_ID || id == ROTATION_MARKER_ID || id == UPGRADE_ROW_ID)
}

impl Registry {
    /// Derives the key that `passphrase` has with this salt.
    ///
    /// # Errors
    /// Returns an error if the salt is too short.
    #[boxed]
    pub async fn derive_key(
        &self,
        passphrase: &str,
        salt: String,
    ) -> Result<ExportKey, ExportError> {
        let (passphrase, tasks) = (passphrase.to_owned(), &self.coordinator.context().tasks);
        let work = blocking(tasks, move || ExportKey::derive(&passphrase, salt));
        work.await.flatten().ok_or_else(|| internal("cannot derive a key from the passphrase"))
    }

    /// Returns a new key for exports that `passphrase` opens.
    ///
    /// # Errors
    /// Returns an error if the passphrase is too short.
    #[boxed]
    pub async fn export_key(&self, passphrase: &str) -> Result<ExportKey, ExportError> {
        if passphrase.len() < PASSPHRASE_BYTES_MIN {
            return Err(ExportError::WeakPassphrase);
        }
        self.derive_key(passphrase, hex::encode(self.coordinator.context().entropy.next_id())).await
    }

    /// Returns a digest that changes whenever the entries of an export do.
    #[must_use]
    pub fn export_digest(&self) -> String {
        let plaintext = encode_message(&self.exported_entries()).unwrap_or_default();
        hex::encode(digest(&SHA256, &plaintext))
    }

    /// Returns the time of the first change of an exported row that is still visible and not before `time`.
    #[must_use]
    pub fn first_exported_change(&self, time: UnixMillis) -> Option<UnixMillis> {
        let credentials = self.cache.rows_where(|row| is_exported(&row.access_key_id));
        let buckets = self.cache.bucket_names_where(|_| true).into_iter();
        let buckets = buckets.filter_map(|name| self.cache.bucket_row(name.as_str()));
        let written = credentials.iter().map(|row| row.version.written());
        let written = written.chain(buckets.map(|row| row.version.written()));
        written.map(|it| UnixMillis(it.millis())).filter(|it| *it >= time).min()
    }

    /// Exports this node's replica, protected by `passphrase` or else by the cluster secret. The
    /// export has no objects, sites, bucket placements or sessions.
    ///
    /// # Errors
    /// Returns an error if the passphrase is too short, or if this node's replica may be stale.
    #[boxed]
    pub async fn export(&self, passphrase: Option<&str>) -> Result<ExportFile, ExportError> {
        match passphrase {
            Some(passphrase) => self.export_with(Some(&self.export_key(passphrase).await?)),
            None => self.export_with(None),
        }
    }

    /// Works like [`Registry::export`] with a key that has already been derived.
    ///
    /// # Errors
    /// Returns an error if this node's replica may be stale.
    pub fn export_with(&self, key: Option<&ExportKey>) -> Result<ExportFile, ExportError> {
        if let Some(reason) = self.unready() {
            return Err(RegistryError::Unavailable { outcome: Outcome::None, reason }.into());
        }
        let (entries, omitted) = self.exported_entries();
        let context = self.coordinator.context();
        let layout = self.coordinator.layout().map_err(RegistryError::from)?;
        let file = ExportFile {
            format: FORMAT_NAME.to_owned(),
            version: FORMAT_VERSION,
            created_unix_ms: context.clock.wall().0,
            cluster_id: layout.cluster().to_string(),
            contents: entries.iter().map(|entry| entry.key().to_string()).collect(),
            omitted,
            protection: key
                .map_or(ExportProtection::ClusterSecret, |_| ExportProtection::Passphrase),
            salt: key.map_or_else(|| hex::encode(context.entropy.next_id()), |it| it.salt.clone()),
            data: String::new(),
            sha256: String::new(),
        };
        // The current secret outlives a rotation that is in progress.
        let derived = key.map(ExportKey::cipher).transpose()?;
        let cipher = derived.as_ref().unwrap_or(self.cache.secrets());
        file.seal(&entries, (cipher, SecretRole::Current), &*context.entropy)
    }

    /// Returns the entries of an export, and the names of those that cannot be decrypted.
    fn exported_entries(&self) -> (Vec<Entry>, Vec<String>) {
        let (mut entries, mut omitted) = (Vec::new(), Vec::new());
        for key in self.entry_keys() {
            if matches!(&key, EntryKey::Credential(id) if !is_exported(id)) {
                continue;
            }
            let stored = self.entry(&key);
            match stored.entry {
                Some(Entry::Bucket(mut bucket)) => {
                    bucket.settings.placement = None;
                    entries.push(Entry::Bucket(bucket));
                }
                Some(entry) => entries.push(entry),
                None => omitted.extend(stored.digest.map(|_| key.to_string())),
            }
        }
        (entries, omitted)
    }

    /// Decrypts an export. `other_secret` is the cipher of another cluster's secret, which is tried
    /// after this cluster's own secrets.
    ///
    /// # Errors
    /// Returns an error if the file is corrupt, or if no given secret decrypts it.
    #[boxed]
    pub async fn open_export(
        &self,
        file: &ExportFile,
        passphrase: Option<&str>,
        other_secret: Option<&SecretBox>,
    ) -> Result<Vec<Entry>, ExportError> {
        file.verify()?;
        // An export does not record its revision, so only this cluster's own is known to be old enough.
        if self.coordinator.layout().is_ok_and(|it| it.cluster().to_string() != file.cluster_id) {
            self.require_no_hold(CURRENT_REVISION, "the export of another cluster")?;
        }
        if file.protection == ExportProtection::Passphrase {
            let passphrase = passphrase.ok_or(ExportError::PassphraseRequired)?;
            let cipher = self.derive_key(passphrase, file.salt.clone()).await?.cipher()?;
            return file.open(&cipher)?.ok_or(ExportError::WrongPassphrase);
        }
        for cipher in std::iter::once(self.cache.secrets()).chain(other_secret) {
            if let Some(entries) = file.open(cipher)? {
                return Ok(entries);
            }
        }
        Err(ExportError::WrongClusterSecret)
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::env::OsEntropy;

    use super::{ExportError, ExportFile, ExportProtection, SecretBox, SecretRole};

    fn cipher(secret: &str) -> SecretBox {
        SecretBox::new(secret.as_bytes()).unwrap()
    }

    fn example() -> (ExportFile, String) {
        let file = ExportFile {
            format: super::FORMAT_NAME.to_owned(),
            version: 1,
            created_unix_ms: 7,
            cluster_id: "c".to_owned(),
            contents: vec!["bucket photos".to_owned()],
            omitted: Vec::new(),
            protection: ExportProtection::ClusterSecret,
            salt: "00".to_owned(),
            data: String::new(),
            sha256: String::new(),
        };
        let file = file.seal(&[], (&cipher("a"), SecretRole::Current), &OsEntropy::new()).unwrap();
        (file.clone(), serde_json::to_string_pretty(&file).unwrap())
    }

    #[test]
    fn rows_that_describe_one_cluster_are_not_exported() {
        let ids = ["key:#secret", "key:#sessions", "key:#document:local/sites", "key:*", "QK1"];

        assert_eq!(ids.map(super::is_exported), [false, false, false, true, true]);
    }

    #[test]
    fn file_survives_windows_line_endings_and_encodings() {
        let (file, text) = example();
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();

        assert_eq!(ExportFile::parse(text.as_bytes()), Ok(file.clone()));
        assert_eq!(ExportFile::parse(&utf16), Ok(file));
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_detected() {
        let bytes = example().1.into_bytes();
        for at in 0..bytes.len() {
            assert_eq!(ExportFile::parse(&bytes[..at]), Err(ExportError::Truncated), "{at}");
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(ExportFile::parse(&changed).is_err(), "{at}");
        }
    }

    #[test]
    fn only_the_right_key_opens_an_unaltered_header() {
        let (file, _) = example();

        assert_eq!(file.open(&cipher("a")), Ok(Some(Vec::new())));
        assert_eq!(file.open(&cipher("b")), Ok(None));
        assert_eq!(ExportFile { contents: Vec::new(), ..file }.open(&cipher("a")), Ok(None));
    }
}
