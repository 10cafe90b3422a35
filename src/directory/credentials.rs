//! Management of credentials, which are the pairs of access key ID and secret that sign requests.

use std::sync::Arc;

use crate::env::Entropy;
use crate::replication::{TableId, Version};

use super::changes::{DirectoryReply, DirectoryRequest};
use super::error::DirectoryError;
use super::full_copy::{FullCopy, Reach};
use super::named_keys::is_key;
use super::records::{Credential, OwnerId};
use super::root::ROOT;
use super::rows::CredentialRow;
use super::service::Directory;
use super::settings::Quota;

/// Minimum length of a user-supplied access key ID.
const ACCESS_KEY_ID_MIN: usize = 3;
/// Maximum length of a user-supplied access key ID.
const ACCESS_KEY_ID_MAX: usize = 128;
/// Minimum length, in characters, of a user-supplied secret.
const SECRET_MIN: usize = 8;

impl Directory {
    /// Creates a credential. The ID and secret are generated unless `given` supplies them.
    ///
    /// # Errors
    /// Returns [`DirectoryError::CredentialExists`] if the ID is in use,
    /// [`DirectoryError::Refused`] if the supplied values are invalid, and
    /// [`DirectoryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn create_credential(
        &self,
        name: &str,
        given: Option<(String, String)>,
    ) -> Result<Arc<Credential>, DirectoryError> {
        if let Some((access_key_id, secret)) = &given {
            if self.credential(access_key_id).is_some() {
                return Err(DirectoryError::CredentialExists);
            }
            check_credential(access_key_id, secret)?;
        }
        let request = DirectoryRequest::CreateCredential { name: name.to_owned(), given };
        match self.change(request).await? {
            DirectoryReply::Credential { access_key_id } => {
                self.credential(&access_key_id).ok_or(DirectoryError::NoSuchCredential)
            }
            other => {
                Err(DirectoryError::Internal { reason: format!("unexpected response {other:?}") })
            }
        }
    }

    pub(super) async fn decide_create_credential(
        &self,
        name: String,
        given: Option<(String, String)>,
    ) -> Result<String, DirectoryError> {
        let (access_key_id, secret) =
            given.unwrap_or_else(|| draw_credential(&*self.coordinator.site().entropy));
        let _one_at_a_time = self.change_alone(TableId::Credentials, &access_key_id).await;
        let known = self.copy.credential_row(&access_key_id);
        if known.as_ref().is_some_and(|known| !known.deleted) {
            return Err(DirectoryError::CredentialExists);
        }
        let row = CredentialRow { name, ..self.new_credential(&access_key_id, &secret)? };
        self.replace(known.as_ref(), &row, Reach::Decided).await?;
        Ok(access_key_id)
    }

    /// Builds the row for an unnamed credential with a new, unique owner ID.
    pub(super) fn new_credential(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<CredentialRow, DirectoryError> {
        let site = self.coordinator.site();
        let sealed = self.copy.secrets().seal_under(
            self.sealing_role(),
            access_key_id,
            secret,
            &*site.entropy,
        );
        let sealed_secret =
            sealed.map_err(|error| DirectoryError::Internal { reason: error.to_string() })?;
        let [first, second] = [(); 2].map(|()| hex::encode(site.entropy.next_id()));
        Ok(CredentialRow {
            version: Version::unminted(),
            access_key_id: access_key_id.to_owned(),
            sealed_secret,
            owner: OwnerId(first + &second),
            name: String::new(),
            created: site.clock.wall(),
            deleted: false,
            quota: Quota::default(),
        })
    }

    /// Generates a new secret for a credential and returns the updated credential. Members that are
    /// down accept the old secret until they learn of the change.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchCredential`] if the credential does not exist,
    /// [`DirectoryError::Refused`] for the root credential, and [`DirectoryError::Unavailable`] if
    /// the metadata voters have no quorum.
    pub async fn rotate_secret(&self, known: &Credential) -> Result<Credential, DirectoryError> {
        if known.owner.0 == ROOT {
            let reason = "cannot rotate the root credential, because its secret is set whenever \
                          a node starts; change QUORATE_ROOT_SECRET_ACCESS_KEY instead";
            return Err(DirectoryError::Refused { reason: reason.to_owned() });
        }
        let (_, secret) = draw_credential(&*self.coordinator.site().entropy);
        let rotated = Credential { secret_access_key: secret.clone(), ..known.clone() };
        let access_key_id = known.access_key_id.clone();
        self.change(DirectoryRequest::SetSecret { access_key_id, secret }).await?;
        Ok(rotated)
    }

    pub(super) async fn decide_secret(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Credentials, access_key_id).await;
        let known = self.copy.credential_row(access_key_id);
        let known = known.filter(|row| !row.deleted && !is_key(access_key_id));
        let known = known.ok_or(DirectoryError::NoSuchCredential)?;
        let sealed_secret = self.new_credential(access_key_id, secret)?.sealed_secret;
        let row = CredentialRow { sealed_secret, ..known.clone() };
        self.replace(Some(&known), &row, Reach::Decided).await.map(drop)
    }

    /// Sets the combined quota for all buckets of a credential's owner.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchCredential`] if the credential does not exist. Returns
    /// [`DirectoryError::Unavailable`] if the metadata voters have no quorum, or if a member's
    /// release does not support quotas.
    pub async fn set_quota(&self, access_key_id: &str, quota: Quota) -> Result<(), DirectoryError> {
        // Removing a quota is safe with members of any release.
        if !quota.is_none() {
            self.check_members_know()?;
        }
        let access_key_id = access_key_id.to_owned();
        self.change(DirectoryRequest::SetQuota { access_key_id, quota }).await.map(drop)
    }

    pub(super) async fn decide_quota(
        &self,
        access_key_id: &str,
        quota: Quota,
    ) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Credentials, access_key_id).await;
        let known = self.copy.credential_row(access_key_id).filter(|row| !row.deleted);
        let known = known.ok_or(DirectoryError::NoSuchCredential)?;
        let row = CredentialRow { quota, ..known.clone() };
        self.replace(Some(&known), &row, Reach::Decided).await.map(drop)
    }

    /// Deletes a credential. Members that are down accept it until they learn of the deletion.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchCredential`] if the credential does not exist, and
    /// [`DirectoryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn delete_credential(&self, access_key_id: &str) -> Result<(), DirectoryError> {
        match is_key(access_key_id) {
            true => Err(DirectoryError::NoSuchCredential),
            false => self.forget_secret(access_key_id).await,
        }
    }

    /// Deletes any row of the credentials table, including the rows of named keys.
    pub(super) async fn forget_secret(&self, id: &str) -> Result<(), DirectoryError> {
        let access_key_id = id.to_owned();
        self.change(DirectoryRequest::DeleteCredential { access_key_id }).await.map(drop)
    }

    pub(super) async fn decide_delete_credential(
        &self,
        access_key_id: &str,
    ) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Credentials, access_key_id).await;
        let row = self.copy.credential_row(access_key_id).filter(|row| !row.deleted);
        let row = row.ok_or(DirectoryError::NoSuchCredential)?;
        self.replace(Some(&row), &row.gone(), Reach::Decided).await.map(drop)
    }
}

/// Generates a 20-character access key ID and a 40-character secret, the lengths that S3 clients
/// expect. Both are alphanumeric, so a command line cannot mistake them for flags.
fn draw_credential(entropy: &dyn Entropy) -> (String, String) {
    const ID: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    const SECRET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    let draw = |alphabet: &[u8], count: usize| -> String {
        let bound = alphabet.len() as u64;
        (0..count)
            .filter_map(|_| alphabet.get(usize::try_from(entropy.below(bound)).ok()?))
            .map(|&byte| char::from(byte))
            .collect()
    };
    (format!("QK{}", draw(ID, 18)), draw(SECRET, 40))
}

/// Validates a user-supplied access key ID and secret.
///
/// The minimum lengths reject the empty values of unset shell variables, which anyone could sign
/// with. An access key ID must also be usable in the URL path that deletes it.
///
/// # Errors
/// Returns [`DirectoryError::Refused`] with the rule that was violated.
pub fn check_credential(access_key_id: &str, secret: &str) -> Result<(), DirectoryError> {
    let is_allowed =
        |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b',' | b'=' | b':');
    let has_length = (ACCESS_KEY_ID_MIN..=ACCESS_KEY_ID_MAX).contains(&access_key_id.len());
    if !has_length || !access_key_id.bytes().all(is_allowed) {
        let reason = format!(
            "an access key ID must have {ACCESS_KEY_ID_MIN} to {ACCESS_KEY_ID_MAX} printable \
             ASCII characters and must not contain whitespace, '/', ',', '=' or ':'"
        );
        return Err(DirectoryError::Refused { reason });
    }
    if secret.chars().count() < SECRET_MIN {
        let reason = format!("a secret access key must have at least {SECRET_MIN} characters");
        return Err(DirectoryError::Refused { reason });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{DirectoryError, check_credential, draw_credential};
    use crate::env::OsEntropy;

    #[test]
    fn drawn_credentials_are_letters_and_digits() {
        let entropy = OsEntropy::new();

        for _ in 0..50 {
            let (id, secret) = draw_credential(&entropy);
            assert_eq!((id.len(), secret.len()), (20, 40));
            assert!((id + &secret).bytes().all(|byte| byte.is_ascii_alphanumeric()), "{secret}");
        }
    }

    #[test]
    fn a_credential_of_unset_shell_variables_is_refused() {
        let long = "a".repeat(129);
        let refused = [
            ("", ""),
            ("", "long enough"),
            ("QKAPP", ""),
            ("QKAPP", "7 chars"),
            ("..", "long enough"),
            ("a/b", "long enough"),
            ("a key", "long enough"),
            ("team:app", "long enough"),
            (long.as_str(), "long enough"),
        ];

        for (id, secret) in refused {
            let checked = check_credential(id, secret);
            assert!(matches!(checked, Err(DirectoryError::Refused { .. })), "{id:?} {secret:?}");
        }
    }

    #[test]
    fn credentials_of_other_stores_can_be_given() {
        for id in [
            "QKAPP",
            "AKIAIOSFODNN7EXAMPLE",
            "0555b35654ad1656d804",
            "some_app-1.prod",
            "app@example.org",
        ] {
            assert!(check_credential(id, "minioadmin").is_ok(), "{id}");
        }
    }
}
