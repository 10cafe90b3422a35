//! The root credential: the one that an operator names for a cluster, and which is there from the start.
//!
//! # What can go wrong, and what answers it
//! - *All nodes are told the same, and see to it at once.* A node that comes second finds it done.
//! - *Its name is changed.* What it owned stays its own: root credentials have one owner, in every cluster.
//! - *Its name is that of a credential that somebody made.* That one gets the secret, and keeps its buckets.

use crate::replication::TableId;

use super::changes::DirectoryRequest;
use super::credentials::check_credential;
use super::error::DirectoryError;
use super::full_copy::Reach;
use super::records::OwnerId;
use super::rows::CredentialRow;
use super::service::Directory;

/// The owner of what root credentials create: "quorate root" in hexadecimal digits, filled up to the 64 that
/// S3's canonical ids have.
pub(super) const ROOT: &str = "71756f7261746520726f6f740000000000000000000000000000000000000000";

/// What had to be done about the root credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootChange {
    /// It was there.
    None,
    /// It was made.
    Created,
    /// It has another secret now.
    Secret,
}

impl Directory {
    /// Sees to it that there is a root credential with this id and secret. If nothing is to be done nobody
    /// is asked, so it succeeds on a node that is alone, too.
    ///
    /// # Errors
    /// [`DirectoryError::Refused`] if they cannot serve as a credential, or unavailable without a majority of
    /// the members.
    pub async fn keep_root(
        &self,
        access_key_id: &str,
        secret: &str,
    ) -> Result<RootChange, DirectoryError> {
        check_credential(access_key_id, secret)?;
        let known = self.credential(access_key_id);
        let change = match &known {
            Some(known) if known.secret_access_key == secret => return Ok(RootChange::None),
            Some(_) => RootChange::Secret,
            None => RootChange::Created,
        };
        let (access_key_id, secret) = (access_key_id.to_owned(), secret.to_owned());
        self.change(DirectoryRequest::KeepRoot { access_key_id, secret }).await?;
        Ok(change)
    }

    /// Ends every root credential but that one, and says which.
    ///
    /// # Errors
    /// Unavailable without a majority of the members.
    pub async fn end_former_roots(
        &self,
        access_key_id: &str,
    ) -> Result<Vec<String>, DirectoryError> {
        let roots = self.credentials().into_iter().filter(|known| known.owner.0 == ROOT);
        let mut ended = Vec::new();
        for former in roots.filter(|known| known.access_key_id != access_key_id) {
            match self.delete_credential(&former.access_key_id).await {
                // Another node was first.
                Ok(()) | Err(DirectoryError::NoSuchCredential) => {
                    ended.push(former.access_key_id.clone());
                }
                Err(error) => return Err(error),
            }
        }
        Ok(ended)
    }

    pub(super) async fn decide_keep_root(
        &self,
        access_key_id: String,
        secret: String,
    ) -> Result<(), DirectoryError> {
        let _one_at_a_time = self.change_alone(TableId::Credentials, &access_key_id).await;
        let known = self.credential(&access_key_id);
        if known.is_some_and(|known| known.secret_access_key == secret) {
            return Ok(());
        }
        let former = self.copy.credential_row(&access_key_id);
        let new = self.new_credential(&access_key_id, &secret)?;
        let row = match former.clone().filter(|known| !known.deleted) {
            Some(CredentialRow { owner, name, quota, .. }) => {
                CredentialRow { owner, name, quota, ..new }
            }
            None => {
                let (owner, name) = (OwnerId(ROOT.to_owned()), "root".to_owned());
                CredentialRow { owner, name, ..new }
            }
        };
        self.replace(former.as_ref(), &row, Reach::Decided).await.map(drop)
    }
}
