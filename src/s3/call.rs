//! What every operation is given.

use std::sync::Arc;

use crate::auth::Authenticator;
use crate::catalog::Catalog;
use crate::directory::{BucketRecord, Directory};
use crate::env::{Clock, Entropy};
use crate::replication::Level;

use super::access::authorize::Access;
use super::access::caller::Caller;
use super::admission::{Admission, BodyPermit};
use super::endpoints::health::Health;
use super::endpoints::welcome::ConsolePorts;
use super::error::S3Error;
use super::reply::RequestIds;
use super::request::Request;

/// What all requests share.
pub(crate) struct Shared {
    /// Buckets and objects.
    pub(crate) catalog: Catalog,
    /// The region that this cluster says it is.
    pub(crate) region: String,
    /// Whether requests may be signed for another one.
    pub(crate) takes_any_region: bool,
    /// Suffixes of virtual hosts.
    pub(crate) root_domains: Vec<String>,
    /// How the node and its cluster are.
    pub(crate) health: Arc<dyn Health>,
    /// Where browsers are led.
    pub(crate) console: ConsolePorts,
    /// The level of buckets that are created without one.
    pub(crate) default_level: Level,
    /// Verifies signatures.
    pub(crate) authenticator: Authenticator,
    /// Time.
    pub(crate) clock: Arc<dyn Clock>,
    /// Randomness, for request ids.
    pub(crate) entropy: Arc<dyn Entropy>,
    /// What each caller may take of this node.
    pub(crate) admission: Admission,
}

/// One authenticated and authorised request, without its body. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Call {
    /// What all requests share.
    pub(crate) shared: Arc<Shared>,
    /// The request's head.
    pub(crate) request: Arc<Request>,
    /// Who asks.
    pub(crate) caller: Caller,
    /// What was authorised.
    pub(crate) access: Access,
    /// Its ids.
    pub(crate) ids: Arc<RequestIds>,
    /// The caller's share of the bodies on their way in, until the answer is complete.
    #[expect(dead_code, reason = "it is given back when it is dropped")]
    pub(crate) share: Option<Arc<BodyPermit>>,
}

impl Call {
    /// The catalogue.
    pub(crate) fn catalog(&self) -> &Catalog {
        &self.shared.catalog
    }

    /// Buckets and credentials.
    pub(crate) fn directory(&self) -> &Directory {
        self.shared.catalog.directory()
    }

    /// The bucket that the caller was authorised for.
    ///
    /// # Errors
    /// AccessDenied if it was authorised for none.
    pub(crate) fn bucket(&self) -> Result<&Arc<BucketRecord>, S3Error> {
        self.access.bucket()
    }
}
