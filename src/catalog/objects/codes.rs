//! Selection of the erasure code and the medium for a storage class, and registration of each code
//! with the bucket before its first use.

use std::pin::pin;

use futures_util::FutureExt;

use crate::classes::encoding_policy::{EncodingPolicy, default_code};
use crate::classes::{ClassFault, RedundancyScheme};
use crate::error::CatalogError;
use crate::service::Catalog;
use quorate_base::env::{deadline_in, log, timeout_at};
use quorate_base::reconfiguration::Protection;
use quorate_base::ring::DEFAULT_REPLICATION_FACTOR;
use quorate_base::ring::{FragmentPlacement, Layout};
use quorate_base::types::{Code, Medium};
use quorate_blob::{BlobWriteParams, ObjectName};
use quorate_cluster::membership::Feature;
use quorate_macros::boxed;
use quorate_registry::settings::{SettingsChange, StorageClass};
use quorate_registry::{BucketRecord, bucket_of};

impl Catalog {
    /// Registers the erasure code of `params` with the bucket. If not all members can be notified,
    /// this function returns parameters for replication instead.
    pub(super) async fn with_registered_code(&self, params: BlobWriteParams) -> BlobWriteParams {
        let Some(code) = params.code else { return params };
        let result = {
            let mut registration = pin!(self.register_code(&params.object, code));
            match (&mut registration).now_or_never() {
                Some(result) => Some(result),
                // A hung member delays the change by one timeout, but a hung local disk forever.
                None => {
                    let clock = &*self.coordinator.context().clock;
                    let until = deadline_in(clock, self.coordinator.timeouts().answer * 3 / 2);
                    timeout_at(clock, until, registration).await
                }
            }
        };
        let error = match result {
            Some(Ok(())) => return params,
            Some(Err(error)) => error.to_string(),
            None => "the change timed out".to_owned(),
        };
        log::info!(%code, error, "failed to register an erasure code; fell back to replication for this body");
        BlobWriteParams { code: None, ..params }
    }

    /// Records on all members that the object's bucket may use `code`. The rules for reassigning a
    /// partition's replicas depend on the codes in use.
    #[boxed]
    pub async fn register_code(&self, object: &ObjectName, code: Code) -> Result<(), CatalogError> {
        let bucket = bucket_of(&object.routing).and_then(|id| self.registry.bucket_by_id(id));
        let bucket = bucket.ok_or(CatalogError::NoSuchBucket)?;
        if !bucket.settings.codes.contains(&code) {
            self.registry.change_settings(&bucket, SettingsChange::Code(code)).await?;
        }
        Ok(())
    }

    /// Returns the erasure code for new objects of `class` in `bucket`, or `None` for replication.
    /// While a plan is in progress, the code fits both the current layout and the target layout.
    ///
    /// # Errors
    /// Returns [`CatalogError::Class`] if the cluster has too few nodes for the configured code.
    /// The `STANDARD` class falls back to replication instead.
    pub fn code_of(
        &self,
        class: StorageClass,
        bucket: &BucketRecord,
    ) -> Result<Option<Code>, CatalogError> {
        let layout = self.coordinator.layout()?;
        let agreement = self.classes.agreement(&layout);
        let is_automatic = agreement.automatic.contains(&class);
        let configured = match agreement.agreed.0.get(&class).copied() {
            Some(RedundancyScheme::Coded(code)) => Some(code),
            None if is_automatic || class.is_cold() => None,
            Some(RedundancyScheme::Copies) | None => return Ok(None),
        };
        let (placements, nodes) = (self.classes.placements(&layout), layout.slots());
        let both = [&placements.current, &placements.target];
        let code = match configured {
            Some(code) if both.iter().all(|placement| placement.fits(code)) => Some(code),
            Some(code) if code.fragments() > nodes && !class.is_standard() => {
                return Err(CatalogError::Class(ClassFault::TooWide { class, code, nodes }));
            }
            None if is_automatic => placements.automatic_code(bucket),
            _ => default_code(class, &both, usize::from(bucket.n)),
        };
        Ok(code)
    }

    /// Checks that the cluster has enough nodes for the code of a storage class.
    ///
    /// # Errors
    /// Returns the error with which [`Catalog::code_of`] would fail for any bucket.
    pub fn check_class(&self, class: StorageClass) -> Result<(), CatalogError> {
        let layout = self.coordinator.layout()?;
        match (self.classes.agreement(&layout).agreed.0.get(&class).copied(), layout.slots()) {
            (Some(RedundancyScheme::Coded(code)), nodes)
                if code.fragments() > nodes && !class.is_standard() =>
            {
                Err(CatalogError::Class(ClassFault::TooWide { class, code, nodes }))
            }
            _ => Ok(()),
        }
    }

    /// Returns the number of parity fragments of the class `STANDARD` in a default bucket.
    #[must_use]
    pub fn standard_parity(&self) -> usize {
        let Ok(layout) = self.coordinator.layout() else { return 0 };
        let (agreement, placements) =
            (self.classes.agreement(&layout), self.classes.placements(&layout));
        let code =
            agreement.code(StorageClass::Standard, &placements.target, DEFAULT_REPLICATION_FACTOR);
        code.map_or(0, Code::parity)
    }

    /// Returns whether the code of the class `STANDARD` follows the members.
    #[must_use]
    pub fn is_standard_automatic(&self) -> bool {
        let Ok(layout) = self.coordinator.layout() else { return false };
        self.classes.agreement(&layout).automatic.contains(&StorageClass::Standard)
    }

    /// Returns the number of disks whose loss every new body survives on servers. It is zero in other
    /// clusters, and for a bucket that has chosen fewer than three `replicas`.
    #[must_use]
    pub fn disks_survived(&self, replicas: usize) -> usize {
        let is_uniform = replicas >= DEFAULT_REPLICATION_FACTOR
            && self.coordinator.layout().is_ok_and(|it| {
                it.may_have_wide_extents() && self.classes.placements(&it).is_uniform
            });
        if is_uniform { self.standard_parity() } else { 0 }
    }

    /// Returns whether the writes of every gateway keep that promise. Those of the previous release do so
    /// only on a sole server.
    #[must_use]
    pub fn do_all_writes_protect(&self) -> bool {
        self.coordinator.layout().is_ok_and(|it| it.is_sole_server())
            || self.coordinator.supports(Feature::UniformProtection)
    }

    /// Returns the number of disks whose loss servers promise to survive, or zero.
    #[must_use]
    pub fn promised_disks(&self) -> usize {
        self.disks_survived(DEFAULT_REPLICATION_FACTOR)
    }

    /// Returns the space and the failure tolerance of `class` at replication factor `replicas`.
    /// `layout` may be the target of a plan that is not committed yet.
    #[must_use]
    pub fn protection(&self, layout: &Layout, class: StorageClass, replicas: usize) -> Protection {
        let code =
            self.classes.agreement_in(layout).code(class, &layout.fragment_placement(), replicas);
        let protection = Protection::of(layout, code, replicas);
        let is_uniform = layout.server_replicas().is_some()
            || (layout.can_be_uniform(code.map_or(0, Code::parity))
                && self.coordinator.supports(Feature::UniformProtection));
        if is_uniform { protection.made_uniform() } else { protection }
    }

    /// Returns the medium for new extents of `class`.
    #[must_use]
    pub fn medium_of(&self, class: StorageClass) -> Medium {
        let Ok(layout) = self.coordinator.layout() else { return Medium::Regular };
        self.classes.agreement(&layout).media.agreed.of(class)
    }

    /// Returns the classes that the live members assign to different media.
    #[must_use]
    pub fn disputed_media(&self) -> Vec<StorageClass> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        self.classes.agreement(&layout).media.disputed.iter().copied().collect()
    }

    /// Returns the storage class misconfigurations that an operator should correct.
    #[must_use]
    pub fn class_faults(&self) -> Vec<ClassFault> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        let placements = self.classes.placements(&layout);
        self.class_faults_in(&layout, &placements.target, layout.slots())
    }

    /// Checks the settings of `layout`'s members against a cluster that has `placement` and `nodes`
    /// storage nodes. Returns the misconfigurations.
    pub fn class_faults_in(
        &self,
        layout: &Layout,
        placement: &FragmentPlacement,
        nodes: usize,
    ) -> Vec<ClassFault> {
        let agreement = self.classes.agreement(layout);
        let disputed = agreement.disputed.iter().copied().map(ClassFault::Disputed);
        let unsuitable = agreement.agreed.0.iter().filter_map(|(&class, scheme)| {
            let RedundancyScheme::Coded(code) = *scheme else { return None };
            if code.fragments() > nodes {
                return Some(ClassFault::TooWide { class, code, nodes });
            }
            let zone_load = placement.zone_load(code).filter(|load| *load > code.parity())?;
            let safe = default_code(StorageClass::StandardIa, &[placement], 3);
            let safe = safe.map_or(RedundancyScheme::Copies, RedundancyScheme::Coded);
            Some(ClassFault::ZoneUnsafe { class, code, zone_load, safe })
        });
        disputed.chain(unsuitable).collect()
    }

    /// Returns the encoding policy of the buckets with replication factor `n` for `placement`, using the
    /// settings of `layout`'s members.
    pub fn encoding_policy(
        &self,
        layout: &Layout,
        placement: &FragmentPlacement,
        n: u8,
    ) -> EncodingPolicy {
        let agreement = self.classes.agreement(layout);
        let is_disputed = |class| agreement.disputed.contains(&class);
        EncodingPolicy::new(placement, n.into(), &agreement.agreed, is_disputed)
            .with_automatic(&agreement.automatic)
            .with_media(&agreement.media.agreed)
            .with_out_members(layout)
            .with_disks_survived(self.disks_survived(n.into()))
    }
}
