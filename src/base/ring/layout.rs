//! The cluster layout: an immutable, versioned assignment of partitions to nodes.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::absences::Absences;
use super::error::LayoutError;
use super::member::Member;
use super::placement::{self, PlacementTable, VACANT};
use super::preference::{LIST_LENGTH_MAX, PreferenceList};
use super::range_placement::place_ranges;
use super::rebalance::{Epoch, LayoutDraft, Reassignment, Rebalance, VoterSet};
use super::replica_placement::BALANCED_SLOTS;
use super::roster::Roster;
use super::splits::RangeIndex;
use super::token::{Partition, PartitionCount};
use crate::codec::encode_message;
use crate::types::{ClusterId, NodeId, SortSmall};

/// The maximum number of members in a layout, including gateways.
pub const MEMBERS_MAX: usize = 10_000;

/// A layout's version number. The first layout is version 1, and each change adds one.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct LayoutVersion(pub u64);

impl fmt::Display for LayoutVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The maximum number of metadata voters. More voters would only slow down decisions.
pub const METADATA_VOTERS_MAX: usize = 7;

/// One version of the assignment of partitions to nodes. A layout is immutable, so share it in an
/// `Arc`.
///
/// The largest layout (65,536 partitions with 20 nodes per list) takes 2.6 MB, both in memory and
/// on the wire.
#[derive(Clone, PartialEq, Eq)]
pub struct Layout {
    cluster: ClusterId,
    version: LayoutVersion,
    partitions: PartitionCount,
    ring_size: PartitionCount,
    range_index: RangeIndex,
    members: Vec<Member>,
    // The concatenated preference lists, as indexes into `members`. During a rebalance, shorter
    // lists are padded with `VACANT`.
    lists: Vec<u16>,
    list_length: usize,
    rebalance: Rebalance,
    digest: [u8; 16],
}

impl Layout {
    /// Computes the first layout of a cluster, which has version 1.
    ///
    /// # Errors
    /// Returns [`LayoutError`] if no member has capacity, a node is listed twice, or a limit is
    /// exceeded.
    pub fn first(
        cluster: ClusterId,
        partitions: PartitionCount,
        members: Vec<Member>,
    ) -> Result<Self, LayoutError> {
        let members = sort_and_validate_members(members)?;
        let roster = Roster::of(&members);
        let table = placement::place(&roster, partitions, None);
        let lists = Lists::of(&roster, table, Rebalance::default())?;
        Self::from_parts(cluster, LayoutVersion(1), partitions, members, lists)
    }

    /// Computes the next layout for a new set of members. Placement keeps existing assignments
    /// where possible to minimize data movement (see [`Layout::movement`]).
    ///
    /// # Errors
    /// Returns [`LayoutError`] if no member has capacity, a node is listed twice, or a limit is
    /// exceeded.
    pub fn next(&self, members: Vec<Member>) -> Result<Self, LayoutError> {
        let version = self.version.0.checked_add(1);
        let version = version.ok_or(LayoutError::NoNextVersion(self.version.0))?;
        let members = sort_and_validate_members(members)?;
        let roster = Roster::of(&members);
        let table = placement::place(&roster, self.ring_size, Some(self.table_for(&roster)));
        let splits = place_ranges(&roster, self.splits());
        let lists = Lists::of(&roster, table, Rebalance { splits, ..Rebalance::default() })?;
        Self::from_parts(self.cluster, LayoutVersion(version), self.partitions, members, lists)
    }

    /// Builds the next layout version from the given contents, without running placement.
    ///
    /// # Errors
    /// Returns [`LayoutError`] if the contents do not form a valid layout.
    pub fn succeeded(&self, next: LayoutDraft) -> Result<Self, LayoutError> {
        let version = self.version.0.checked_add(1);
        let version = version.ok_or(LayoutError::NoNextVersion(self.version.0))?;
        let LayoutDraft { members, lists, rebalance } = next;
        let members = sort_and_validate_members(members)?;
        if rebalance.voters.as_ref().is_some_and(|voters| voters.nodes.is_empty()) {
            return Err(LayoutError::Unsound("it has no metadata voters"));
        }
        let width = lists.iter().map(Vec::len).max().unwrap_or(0).min(LIST_LENGTH_MAX);
        let member_index = |node: &NodeId| {
            let index = members.binary_search_by_key(node, |member| member.node).ok();
            index.and_then(|index| u16::try_from(index).ok())
        };
        let mut cells = Vec::with_capacity(width * lists.len());
        for list in &lists {
            let row = list.iter().take(width).map(|node| {
                member_index(node).ok_or(LayoutError::Unsound(
                    "a preference list contains a node that is not a member",
                ))
            });
            let row_end = cells.len() + width;
            for cell in row {
                cells.push(cell?);
            }
            cells.resize(row_end, VACANT);
        }
        let version = LayoutVersion(version);
        let lists = Lists { cells, rebalance };
        let mut next = Self::from_parts(self.cluster, version, self.partitions, members, lists)?;
        if !next.absences().is_empty() {
            next.rebalance.absences = Absences::carried_over(self, &next);
            next.digest = next.compute_digest();
        }
        Ok(next)
    }

    /// Returns the state of absent members.
    #[must_use]
    pub const fn absences(&self) -> &Absences {
        &self.rebalance.absences
    }

    /// Returns the rebalance state.
    #[must_use]
    pub const fn rebalance(&self) -> &Rebalance {
        &self.rebalance
    }

    /// Returns the reassignment state of a partition, or `None` if it has never been reassigned.
    #[must_use]
    pub fn reassignment(&self, partition: Partition) -> Option<&Reassignment> {
        self.rebalance.reassignments.get(&partition)
    }

    /// Returns the current epoch of a partition.
    #[must_use]
    pub fn epoch(&self, partition: Partition) -> Epoch {
        self.reassignment(partition).map_or(Epoch::FIRST, |reassignment| reassignment.epoch)
    }

    /// Returns the metadata voters.
    #[must_use]
    pub fn voters(&self) -> VoterSet {
        self.rebalance.voters.clone().unwrap_or_else(|| VoterSet {
            nodes: self
                .members
                .iter()
                .map(|member| member.node)
                .take(METADATA_VOTERS_MAX)
                .collect(),
            shift: Reassignment::default(),
        })
    }

    /// Returns the ID of the cluster that this layout belongs to.
    #[must_use]
    pub const fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the layout version.
    #[must_use]
    pub const fn version(&self) -> LayoutVersion {
        self.version
    }

    /// Returns the number of partitions on the initial ring, which is the same in all versions. Use
    /// [`Layout::all_partitions`] to visit the current partitions.
    #[must_use]
    pub const fn partitions(&self) -> PartitionCount {
        self.partitions
    }

    /// Returns the current number of ring partitions.
    #[must_use]
    pub const fn ring_size(&self) -> PartitionCount {
        self.ring_size
    }

    pub(super) const fn range_index(&self) -> &RangeIndex {
        &self.range_index
    }

    /// Returns all members, including gateways, sorted by node ID.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with the given node ID.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let index = self.members.binary_search_by_key(&node, |member| member.node);
        index.ok().and_then(|index| self.members.get(index))
    }

    /// Returns the number of members with nonzero capacity.
    #[must_use]
    pub fn storage_nodes(&self) -> usize {
        self.members.iter().filter(|member| member.capacity.owns()).count()
    }

    /// Returns the replicas and fallback nodes of a partition. The list is empty if the partition
    /// does not exist.
    #[must_use]
    pub fn preference_list(&self, partition: Partition) -> PreferenceList {
        if let Some(range) = self.range(partition) {
            return range.preference_list();
        }
        let row = self.row(partition);
        PreferenceList::new(row.iter().map(|index| self.members[usize::from(*index)].node))
    }

    /// Returns the partitions that `node` stores at replication factor `n`, in ascending order.
    pub fn owned_by(&self, node: NodeId, n: usize) -> impl Iterator<Item = Partition> + '_ {
        let index = self.members.binary_search_by_key(&node, |member| member.node).ok();
        self.all_partitions().filter(move |partition| {
            if let Some(range) = self.range(*partition) {
                return range.replica_nodes().contains(&node);
            }
            let replicas = self.row(*partition).iter().take(n);
            index.is_some_and(|index| {
                replicas.map(|replica| usize::from(*replica)).any(|o| o == index)
            })
        })
    }

    /// Returns a digest of the entire layout. Every node computes the same digest for equal
    /// layouts, and different layouts have different digests.
    #[must_use]
    pub const fn digest(&self) -> [u8; 16] {
        self.digest
    }

    /// Returns the length of the longest preference list.
    pub(super) const fn list_length(&self) -> usize {
        self.list_length
    }

    /// Returns a draft of the next version with unchanged contents, for the caller to modify.
    #[must_use]
    pub fn successor(&self) -> LayoutDraft {
        let list = |partition| self.preference_list(partition).all().to_vec();
        LayoutDraft {
            members: self.members().to_vec(),
            lists: self.ring_partitions().map(list).collect(),
            // Record the voters explicitly. Otherwise, a new member could become a voter by
            // default.
            rebalance: Rebalance { voters: Some(self.voters()), ..self.rebalance().clone() },
        }
    }

    /// Returns the concatenated preference lists, as indexes into the members.
    pub(super) fn lists(&self) -> &[u16] {
        &self.lists
    }

    /// Returns one preference list, as indexes into the members.
    pub(super) fn row(&self, partition: Partition) -> &[u16] {
        let Some(index) = self.ring_index(partition) else { return &[] };
        let start = index * self.list_length;
        trim_vacant(self.lists.get(start..start + self.list_length).unwrap_or(&[]))
    }

    /// Iterates over the preference lists of all partitions, as indexes into the members.
    pub(super) fn rows(&self) -> impl Iterator<Item = &[u16]> {
        self.lists.chunks_exact(self.list_length).map(trim_vacant)
    }

    /// Returns the number of partitions that each member stores at replication factor `n`, in
    /// member order.
    pub(super) fn loads(&self, n: usize) -> Vec<usize> {
        let mut loads = vec![0; self.members.len()];
        for row in self.rows() {
            for index in row.iter().take(n) {
                loads[usize::from(*index)] += 1;
            }
        }
        loads
    }

    /// Assembles and validates a layout. Both computed and decoded layouts pass through this
    /// function.
    pub(super) fn from_parts(
        cluster: ClusterId,
        version: LayoutVersion,
        partitions: PartitionCount,
        members: Vec<Member>,
        Lists { cells: lists, rebalance }: Lists,
    ) -> Result<Self, LayoutError> {
        let members = sort_and_validate_members(members)?;
        let storage = members.iter().filter(|member| member.capacity.owns()).count();
        let ring_size = rebalance.splits.ring_size(partitions)?;
        let range_index = rebalance.splits.validate(partitions, &members)?;
        let list_length = match rebalance.is_blank() {
            true => storage.min(LIST_LENGTH_MAX),
            false => lists.len() / ring_size.get() as usize,
        };
        if version.0 == 0 {
            return Err(LayoutError::Unsound("layout versions start at 1"));
        }
        let has_expected_length = lists.len() == list_length * ring_size.get() as usize;
        if !has_expected_length || !(1..=LIST_LENGTH_MAX).contains(&list_length) {
            return Err(LayoutError::Unsound("its preference lists have the wrong length"));
        }
        let mut layout = Self {
            cluster,
            version,
            partitions,
            ring_size,
            range_index,
            members,
            lists,
            list_length,
            rebalance,
            digest: [0; 16],
        };
        layout.check_rows()?;
        layout.digest = layout.compute_digest();
        Ok(layout)
    }

    fn check_rows(&self) -> Result<(), LayoutError> {
        for row in self.rows() {
            if row.is_empty() {
                return Err(LayoutError::Unsound("a partition has no replicas"));
            }
            for (slot, index) in row.iter().enumerate() {
                let Some(member) = self.members.get(usize::from(*index)) else {
                    return Err(LayoutError::Unsound(
                        "a preference list contains a node that is not a member",
                    ));
                };
                let may_be_reserved = slot >= BALANCED_SLOTS && self.version.0 > 1;
                if !member.capacity.owns() && !may_be_reserved {
                    return Err(LayoutError::Unsound("a preference list contains a gateway"));
                }
                if row[..slot].contains(index) {
                    return Err(LayoutError::Unsound("a preference list contains a node twice"));
                }
            }
        }
        Ok(())
    }

    /// Translates this layout's lists into the ranks of `roster`. Slots of nodes that are not in
    /// `roster` become vacant.
    fn table_for(&self, roster: &Roster) -> PlacementTable {
        let ranks: Vec<_> = self
            .members
            .iter()
            .map(|member| roster.rank_of(member.node).unwrap_or(VACANT))
            .collect();
        let mut table = PlacementTable::vacant(self.ring_size.get(), self.list_length);
        for (row, indexes) in (0..).zip(self.rows()) {
            for (slot, index) in indexes.iter().enumerate() {
                *table.slot_mut(row, slot) = ranks[usize::from(*index)];
            }
        }
        table
    }

    /// Computes a truncated SHA-256 of the layout's fields. Hashing the fields instead of the
    /// stored encoding keeps the digest stable across format changes.
    fn compute_digest(&self) -> [u8; 16] {
        let mut bytes = Vec::with_capacity(self.lists.len() * 2 + self.members.len() * 64);
        let text = |bytes: &mut Vec<u8>, text: &str| {
            bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
            bytes.extend_from_slice(text.as_bytes());
        };
        bytes.extend_from_slice(b"quorate layout 1");
        bytes.extend_from_slice(self.cluster.as_bytes());
        bytes.extend_from_slice(&self.version.0.to_le_bytes());
        bytes.extend_from_slice(&self.partitions.get().to_le_bytes());
        bytes.extend_from_slice(&(self.members.len() as u32).to_le_bytes());
        for member in &self.members {
            bytes.extend_from_slice(member.node.as_bytes());
            text(&mut bytes, member.zone.as_str());
            bytes.extend_from_slice(&member.capacity.0.to_le_bytes());
            bytes.extend_from_slice(&(member.tags.len() as u32).to_le_bytes());
            member.tags.iter().for_each(|tag| text(&mut bytes, tag));
        }
        self.lists.iter().for_each(|index| bytes.extend_from_slice(&index.to_le_bytes()));
        if !self.rebalance.is_blank() {
            // Encoding cannot fail, because the value contains only numbers, IDs and strings.
            bytes.extend_from_slice(&encode_message(&self.rebalance).unwrap_or_default());
        }
        if !self.absences().is_empty() {
            bytes.extend_from_slice(&encode_message(self.absences()).unwrap_or_default());
        }
        let sum = ::ring::digest::digest(&::ring::digest::SHA256, &bytes);
        let mut digest = [0; 16];
        digest.copy_from_slice(&sum.as_ref()[..16]);
        digest
    }
}

impl fmt::Debug for Layout {
    // The lists are omitted because they can take megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Layout")
            .field("cluster", &self.cluster)
            .field("version", &self.version.0)
            .field("partitions", &self.partition_count())
            .field("members", &self.members.len())
            .field("digest", &hex::encode(self.digest))
            .finish_non_exhaustive()
    }
}

/// The concatenated preference lists of a layout, together with its rebalance state.
pub(super) struct Lists {
    pub(super) cells: Vec<u16>,
    pub(super) rebalance: Rebalance,
}

impl Lists {
    /// Converts a placement table from ranks to member indexes.
    fn of(
        roster: &Roster,
        table: PlacementTable,
        rebalance: Rebalance,
    ) -> Result<Self, LayoutError> {
        let mut cells = table.into_cells();
        for cell in &mut cells {
            if *cell == VACANT {
                return Err(LayoutError::Unsound("placement left a slot vacant"));
            }
            *cell = roster.member_index(*cell);
        }
        Ok(Self { cells, rebalance })
    }
}

/// Returns a preference list without its trailing vacant slots.
fn trim_vacant(row: &[u16]) -> &[u16] {
    let length = row.iter().position(|cell| *cell == VACANT).unwrap_or(row.len());
    &row[..length]
}

/// Sorts members by node ID and validates them.
fn sort_and_validate_members(mut members: Vec<Member>) -> Result<Vec<Member>, LayoutError> {
    if members.len() > MEMBERS_MAX {
        return Err(LayoutError::TooManyMembers { count: members.len(), limit: MEMBERS_MAX });
    }
    members.sort_small_by_key(|member| member.node);
    if let Some(pair) = members.windows(2).find(|pair| pair[0].node == pair[1].node) {
        return Err(LayoutError::DuplicateNode(pair[0].node));
    }
    if let Some(member) = members.iter().find(|member| !member.text_is_bounded()) {
        return Err(LayoutError::TextTooLong { node: member.node });
    }
    if !members.iter().any(|member| member.capacity.owns()) {
        return Err(LayoutError::NoStorage);
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::{Layout, LayoutVersion};
    use crate::ring::property_tests::{cluster_id, member, members};
    use crate::ring::{Capacity, LayoutError, Partition, PartitionCount};

    fn small() -> Layout {
        Layout::first(cluster_id(), PartitionCount::new(16).unwrap(), members(3, 3)).unwrap()
    }

    #[test]
    fn layout_digest_is_stable() {
        assert_eq!(hex::encode(small().digest()), "53eb766b8fc822c5767c76ea02a183d0");
    }

    #[test]
    fn single_node_layout_has_one_replica_and_no_fallbacks() {
        let layout = Layout::first(cluster_id(), PartitionCount::DEFAULT, members(1, 1)).unwrap();

        let list = layout.preference_list(layout.partition_of(b"key"));

        assert_eq!(list.owners(3), [member(1, 1).node]);
        assert!(list.fallbacks(3).is_empty());
    }

    #[test]
    fn growing_from_one_node_to_three_keeps_the_first_replica() {
        let one = Layout::first(cluster_id(), PartitionCount::DEFAULT, members(1, 3)).unwrap();

        let three = one.next(members(3, 3)).unwrap();

        assert_eq!(three.version(), LayoutVersion(2));
        assert_eq!(one.movement(&three, 3).moved, 2_048);
        assert_eq!(one.movement(&three, 3).minimum, 2_048);
    }

    #[test]
    fn unknown_partition_has_an_empty_preference_list() {
        assert!(small().preference_list(Partition(16)).all().is_empty());
        assert!(small().preference_list(Partition(u32::MAX)).all().is_empty());
    }

    #[test]
    fn owned_by_matches_the_preference_lists() {
        let layout = small();
        let node = layout.members()[1].node;

        for n in 1..=3 {
            let owned: Vec<Partition> = layout.owned_by(node, n).collect();
            for partition in layout.partitions().iter() {
                let is_replica = layout.preference_list(partition).is_owner(node, n);
                assert_eq!(owned.contains(&partition), is_replica);
            }
        }
    }

    #[test]
    fn invalid_member_lists_are_rejected() {
        let gateway = || {
            let mut gateway = member(1, 1);
            gateway.capacity = Capacity::GATEWAY;
            gateway
        };
        let mut tagged = member(1, 1);
        tagged.tags = vec!["t".repeat(256)];
        let first = |members| Layout::first(cluster_id(), PartitionCount::DEFAULT, members);

        assert_eq!(first(Vec::new()), Err(LayoutError::NoStorage));
        assert_eq!(first(vec![gateway()]), Err(LayoutError::NoStorage));
        let node = member(1, 1).node;
        assert_eq!(first(vec![gateway(), member(1, 2)]), Err(LayoutError::DuplicateNode(node)));
        assert_eq!(first(vec![tagged]), Err(LayoutError::TextTooLong { node }));
    }
}
