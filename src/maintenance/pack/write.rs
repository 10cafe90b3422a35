//! The move of bodies into a new pack, or out of a pack into extents of their own.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};

use crate::handles::Packs;
use quorate_base::causality::HybridTime;
use quorate_base::env::{Monotonic, probe};
use quorate_base::ring::Layout;
use quorate_base::types::{ByteCount, Code, Medium, SortedMap, invariant};
use quorate_blob::{BlobWriteParams, ExtentRef};
use quorate_catalog::CatalogError;
use quorate_catalog::index::{PackNote, stripe_bytes};
use quorate_catalog::operations::{BodySwap, ReplicationParams};
use quorate_catalog::stored::{BodyLocation, PackedBody};
use quorate_cluster::tables::{Level, Outcome, Repair};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{StorageAmount, StorageClass};
use quorate_store::{Batch, Family};

use super::batch::efficient_prefix;
use super::index::{IndexEntry, PackIndex};
use super::members::{CONCURRENT_MEMBERS, PackMember, PackRef, SAMPLED_MEMBERS, sample_first};
use super::metrics::{PACKED_BYTES, PACKED_OBJECTS, PACKS_WRITTEN};

/// The disk usage, in percent, at which packing stops. It is above the usage at which the collector
/// shortens the read grace period, so replaced bodies are freed quickly and packing can continue.
const USED_PERCENT_MAX: u64 = 92;

/// A member and the stored bytes of its body.
type LoadedBody = (PackMember, Bytes);

fn unavailable(reason: String) -> CatalogError {
    CatalogError::Unavailable { outcome: Outcome::None, reason }
}

impl Packs<'_> {
    /// Returns the reason why this node must not pack or repack now, if there is one.
    pub(crate) async fn packing_obstacle(self, repair: &Repair) -> Option<String> {
        if repair.progress().paused {
            return Some("repair is paused: run 'quorate repair resume'".to_owned());
        }
        let is_short =
            self.catalog.blobs().used_percent().await.is_ok_and(|used| used >= USED_PERCENT_MAX);
        is_short.then(|| {
            let node = self
                .catalog
                .coordinator()
                .peers()
                .name_of(self.catalog.coordinator().context().node);
            format!("the disks of node {node} are nearly full: delete objects or add capacity")
        })
    }

    /// Returns the reason why a pack with `code` cannot get all its fragments now, if there is one.
    pub(crate) fn missing_nodes(self, layout: &Layout, code: Code) -> Option<String> {
        let storing = layout.members().iter().filter(|member| member.capacity.0 > 0);
        let up = storing.filter(|member| self.catalog.coordinator().is_live(member.node)).count();
        (up < code.fragments()).then(|| {
            let needed = code.fragments();
            format!("{code} needs {needed} storage nodes and {up} are up: start the other nodes")
        })
    }

    /// Returns the code of new packs for each storage class of `bucket` that is packed. A class is
    /// omitted if the re-encoder would object to its code.
    pub(crate) fn pack_codes(
        self,
        layout: &Layout,
        bucket: &BucketRecord,
    ) -> SortedMap<StorageClass, Code> {
        if bucket.level != Level::Strong {
            return SortedMap::new();
        }
        let policy = self.catalog.encoding_policy(
            layout,
            &self.catalog.classes().placements(layout).target,
            bucket.n,
        );
        let with_code = |class| {
            let code = self.catalog.code_of(class, bucket).ok().flatten()?;
            policy.accepts(class, code).then_some((class, code))
        };
        StorageClass::ALL.into_iter().filter_map(with_code).collect()
    }

    /// Packs bodies that a scan of local rows has selected. Returns the amount that was moved.
    pub(super) async fn pack_bodies(
        self,
        bucket: &BucketRecord,
        (shard, code): (&Bytes, Code),
        members: &[PackMember],
    ) -> Result<StorageAmount, CatalogError> {
        let _buffer = self.catalog.pack_state().buffer.lock().await;
        let load = |at: usize| self.load_if_current(bucket, shard, &members[at]).boxed();
        let loads = stream::iter(0..members.len()).map(load).buffered(CONCURRENT_MEMBERS).boxed();
        let loaded: Vec<Option<LoadedBody>> = loads.collect().await;
        let mut bodies: Vec<LoadedBody> = loaded.into_iter().flatten().collect();
        // A pack never mixes media, even if a class has changed its medium since the scan.
        let medium = members.first().map(|it| self.catalog.medium_of(it.class)).unwrap_or_default();
        bodies.retain(|(member, _)| self.catalog.medium_of(member.class) == medium);
        bodies.truncate(efficient_prefix(code, bodies.iter().map(|(member, _)| member)));
        if bodies.is_empty() {
            return Ok(StorageAmount::default());
        }
        Box::pin(self.write_pack(bucket, (shard, code, medium), bodies)).await
    }

    /// Moves live members out of a pack. `code_of` returns the code of the new pack for a storage
    /// class, or `None` for replication. Returns the amount that was moved.
    pub(crate) async fn repack(
        self,
        bucket: &BucketRecord,
        pack: PackRef<'_>,
        members: Vec<PackMember>,
        code_of: &(dyn Fn(StorageClass) -> Option<Code> + Sync),
    ) -> Result<StorageAmount, CatalogError> {
        let _buffer = self.catalog.pack_state().buffer.lock().await;
        let may_pack = bucket.level == Level::Strong;
        let (bodies, failure) = self.load_from_pack(pack, members).await;
        let mut by_form: SortedMap<(Option<Code>, Medium), Vec<LoadedBody>> = SortedMap::new();
        for body in bodies {
            let code = code_of(body.0.class).filter(|_| may_pack);
            by_form.entry((code, self.catalog.medium_of(body.0.class))).or_default().push(body);
        }
        let mut moved = StorageAmount::default();
        for ((code, medium), bodies) in by_form {
            let bytes: u64 = bodies.iter().map(|(member, _)| member.length()).sum();
            moved += match code.filter(|code| bytes >= stripe_bytes(*code)) {
                Some(code) => {
                    Box::pin(self.write_pack(bucket, (pack.shard, code, medium), bodies)).await?
                }
                None => Box::pin(self.unpack(bucket, pack.replication.level, bodies)).await?,
            };
        }
        failure.filter(|_| moved.objects == 0).map_or(Ok(moved), Err)
    }

    /// Reads a body, unless a quorum has replaced the local row or the body is unreadable.
    async fn load_if_current(
        self,
        bucket: &BucketRecord,
        shard: &Bytes,
        member: &PackMember,
    ) -> Option<LoadedBody> {
        let replication = ReplicationParams::of(bucket);
        let current = self.read_member(shard, member.key.clone(), member.version, replication);
        current.await.ok().flatten().filter(|current| current.body == member.body)?;
        let (reader, n, range) = (self.catalog.blobs().reader(), replication.n, 0..member.length());
        let mut pieces = match &member.body {
            BodyLocation::Attached(extent) => {
                reader.read_attached(*extent, shard.clone(), n, range)
            }
            BodyLocation::Extents(extents) => reader.read(extents, n, range),
            _ => return None,
        };
        let mut bytes = BytesMut::with_capacity(usize::try_from(member.length()).ok()?);
        while let Some(piece) = pieces.try_next().await.ok()? {
            bytes.extend_from_slice(&piece);
        }
        Some((member.clone(), bytes.freeze()))
    }

    /// Reads the bodies of `members` from their pack. Returns the readable ones, and the error of
    /// an unreadable one.
    async fn load_from_pack(
        self,
        pack: PackRef<'_>,
        members: Vec<PackMember>,
    ) -> (Vec<LoadedBody>, Option<CatalogError>) {
        let (extent, n) = (pack.extent, pack.replication.n);
        // Neighbouring members share chunks, so one sequential read is cheaper than one per member.
        let whole = match members.len() > SAMPLED_MEMBERS {
            true => self.read_range(extent, n, 0..extent.length).await.unwrap_or_default(),
            false => Bytes::new(),
        };
        let (mut bodies, mut failure) = (Vec::new(), None);
        for member in members {
            let BodyLocation::Packed(PackedBody { offset, length, .. }) = member.body else {
                continue;
            };
            let end = offset.saturating_add(length);
            let read = match (usize::try_from(offset), usize::try_from(end)) {
                (Ok(start), Ok(end)) if end <= whole.len() => Ok(whole.slice(start..end)),
                _ => self.read_range(extent, n, offset..end.min(extent.length)).await,
            };
            match read {
                Ok(bytes) => bodies.push((member, bytes)),
                Err(error) => failure = Some(error.into()),
            }
        }
        (bodies, failure)
    }

    /// Stores `bodies` as one pack, and makes their records reference it.
    async fn write_pack(
        self,
        bucket: &BucketRecord,
        (shard, code, medium): (&Bytes, Code, Medium),
        bodies: Vec<LoadedBody>,
    ) -> Result<StorageAmount, CatalogError> {
        let entry = |(member, _): &LoadedBody| {
            IndexEntry::new(&member.key, member.version, member.length())
        };
        let index = PackIndex { entries: bodies.iter().map(entry).collect() };
        let (context, header) = (self.catalog.coordinator().context(), index.header()?);
        let (started, first_offset) = (context.clock.monotonic(), header.len() as u64);
        let params = BlobWriteParams {
            object: index.name(shard),
            begun: context.start_time(),
            n: usize::from(bucket.n),
            level: Level::Strict,
            code: Some(code),
            medium,
            disks_survived: self.catalog.disks_survived(bucket.n.into()),
        };
        let (members, bodies): (Vec<PackMember>, Vec<Bytes>) = bodies.into_iter().unzip();
        let pieces = std::iter::once(header).chain(bodies).collect();
        let pack = self.store_durably(&params, pieces, first_offset + index.body_bytes()).await?;
        PACKS_WRITTEN.inc();
        // This note stays unless every member ends up referencing the pack.
        let note = PackNote::dropped(pack, (params.object, bucket.n), pack.length, context.date());
        let mut batch = Batch::new();
        note.store(&mut batch)?;
        self.catalog.commit_for_jobs(batch).await?;
        self.observe_fetch_rate(pack.length, started).await;
        probe::crash_point("pack stored, records not changed");
        let first = PackedBody { pack, offset: first_offset, length: 0 };
        let moved = self.reference_pack(bucket, &members, first, params.begun).await?;
        if moved.objects == members.len() as u64 {
            let mut batch = Batch::new();
            batch.delete(Family::Unrefs, note.key());
            self.catalog.commit_for_jobs(batch).await?;
        }
        Ok(moved)
    }

    /// Waits until `repair.fetch_rate` covers the `bytes` that were copied since `started`.
    async fn observe_fetch_rate(self, bytes: u64, started: Monotonic) {
        let at_rate =
            self.catalog.blobs().fetcher().pause_after_copy(ByteCount(bytes), Duration::ZERO);
        let pause = at_rate.saturating_sub(self.catalog.monotonic().since(started));
        *self.catalog.pack_state().storing_time.lock() += pause;
        self.catalog.coordinator().context().clock.sleep(pause).await;
    }

    /// Updates the records of `members`, whose bodies follow each other from `next.offset` on.
    async fn reference_pack(
        self,
        bucket: &BucketRecord,
        members: &[PackMember],
        mut next: PackedBody,
        begun: HybridTime,
    ) -> Result<StorageAmount, CatalogError> {
        let mut moved = StorageAmount::default();
        for members in sample_first(members) {
            // A plan that removes nodes waits only briefly for references to extents that it makes
            // too wide.
            let placements =
                self.catalog.classes().placements(&*self.catalog.coordinator().layout()?);
            if let Some(code) = next.pack.code.filter(|code| !placements.target.fits(*code)) {
                return Err(unavailable(format!("a plan leaves too few nodes for {code}")));
            }
            let mut swaps = Vec::with_capacity(members.len());
            for member in members {
                next.length = member.length();
                let (before, after) = (member.body.clone(), BodyLocation::Packed(next));
                let swap = BodySwap { before, after, started_at: begun, level: Level::All };
                swaps.push(self.catalog.swap_object_body(
                    bucket,
                    (&member.key, member.version),
                    swap,
                ));
                next.offset += next.length;
                invariant!(next.offset <= next.pack.length, "a member ends beyond its pack");
            }
            let amount = moved_amount(members, join_all(swaps).await)?;
            probe::crash_point("pack referenced by some of its members");
            PACKED_OBJECTS.inc_by(amount.objects);
            PACKED_BYTES.inc_by(amount.bytes);
            moved += amount;
        }
        Ok(moved)
    }

    /// Stores each body as a replicated extent, and makes its record reference that extent.
    async fn unpack(
        self,
        bucket: &BucketRecord,
        level: Level,
        bodies: Vec<LoadedBody>,
    ) -> Result<StorageAmount, CatalogError> {
        probe::sometimes("a body moves from a pack to its own extent");
        let mut moved = StorageAmount::default();
        for bodies in bodies.chunks(CONCURRENT_MEMBERS) {
            let started = self.catalog.monotonic();
            let moves: Vec<_> =
                bodies.iter().map(|body| Box::pin(self.unpack_one(bucket, level, body))).collect();
            let members: Vec<PackMember> = bodies.iter().map(|(it, _)| it.clone()).collect();
            let amount = moved_amount(&members, join_all(moves).await)?;
            moved += amount;
            self.observe_fetch_rate(amount.bytes, started).await;
        }
        Ok(moved)
    }

    async fn unpack_one(
        self,
        bucket: &BucketRecord,
        level: Level,
        (member, bytes): &LoadedBody,
    ) -> Result<bool, CatalogError> {
        let started_at = self.catalog.coordinator().context().start_time();
        let params = BlobWriteParams {
            level: Level::Strict,
            medium: self.catalog.medium_of(member.class),
            ..self.catalog.extent_write_params(bucket, &member.key, started_at)
        };
        let extent = self.store_durably(&params, vec![bytes.clone()], member.length()).await?;
        let (before, after) = (member.body.clone(), BodyLocation::Extents(vec![extent]));
        let swap = BodySwap { before, after, started_at, level };
        self.catalog.swap_object_body(bucket, (&member.key, member.version), swap).await
    }

    /// Stores `pieces` as one extent of `length` bytes in exactly the form that `params` specifies,
    /// and waits until every node of the extent has its share.
    async fn store_durably(
        self,
        params: &BlobWriteParams,
        pieces: Vec<Bytes>,
        length: u64,
    ) -> Result<ExtentRef, CatalogError> {
        if let Some(code) = params.code {
            self.catalog.register_code(&params.object, code).await?;
        }
        let (started, mut writer) =
            (self.catalog.monotonic(), self.catalog.blobs().writer(params.clone()));
        for piece in pieces {
            writer.push(piece).await?;
        }
        let written = writer.finish().await?;
        let stored = match written[..] {
            [extent] if extent.length != length => {
                let reason = "the copy of a body has a different length than its record".into();
                Err(CatalogError::Internal { reason })
            }
            [extent] if extent.code == params.code => {
                self.catalog.await_all_shares(extent, params.n).await.map(|()| extent)
            }
            _ => Err(unavailable("too few nodes accepted the fragments of a pack".to_owned())),
        };
        *self.catalog.pack_state().storing_time.lock() += self.catalog.monotonic().since(started);
        if stored.is_err() {
            self.catalog.blobs().discard(written, params);
        }
        stored
    }
}

/// Returns the amount that a group of swaps moved. It fails only if every swap failed, so that one
/// contended key does not leave the rest of a pack unused.
fn moved_amount(
    members: &[PackMember],
    mut results: Vec<Result<bool, CatalogError>>,
) -> Result<StorageAmount, CatalogError> {
    if results.iter().all(Result::is_err)
        && let Some(Err(error)) = results.pop()
    {
        return Err(error);
    }
    let moved = members.iter().zip(&results).filter(|(_, result)| matches!(result, Ok(true)));
    Ok(moved.map(|(member, _)| StorageAmount::one(member.length())).sum())
}
