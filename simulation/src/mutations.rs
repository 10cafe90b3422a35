//! Mutation testing: maps each planted bug to the seeds or test that detects it. A planted bug is a
//! deliberate defect in production code that a test build can enable. The mapping shows which bugs
//! a passing run rules out.

use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::Context;
use quorate_base::env::mutation::Mutation;

use crate::bugs::Bug;
use crate::entropy::Seed;
use crate::scenario::{self, Plan, Report, RunOptions, Scenario};
use crate::trace::TextLog;

#[doc(hidden)]
pub use crate::aliases::mutations::*;

/// The check that detects a planted bug.
#[derive(Clone, Copy, Debug)]
pub enum Detector {
    /// At least one seed in a range fails.
    Seeds(SeedRange),
    /// A test fails.
    Test(TestName),
}

/// A range of seeds in which a bug must be detected.
#[derive(Clone, Copy, Debug)]
pub struct SeedRange {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The first seed.
    pub first: u64,
    /// The last seed, inclusive.
    pub last: u64,
    /// The duration of the fault phase, in simulated seconds.
    pub seconds: u64,
}

/// The [`TestName::target`] of the unit tests of the libraries.
pub const LIBRARY: &str = "lib";

/// The name of a test in this workspace.
#[derive(Clone, Copy, Debug)]
pub struct TestName {
    /// The module of `simulation/tests/`, or [`LIBRARY`].
    pub target: &'static str,
    /// The test's name, including its module path.
    pub name: &'static str,
}

impl TestName {
    /// Returns the name that the test has in its executable.
    #[must_use]
    pub fn path(&self) -> String {
        match self.target {
            LIBRARY => self.name.to_owned(),
            module => format!("{module}::{}", self.name),
        }
    }
}

/// A single run that tries to detect a bug.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The seed.
    pub seed: u64,
    /// The duration of the fault phase, in simulated seconds.
    pub seconds: u64,
}

/// A planted bug and the check that detects it.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The planted bug.
    pub mutation: Mutation,
    /// The check that detects the bug.
    pub finder: Detector,
    /// The approximate time to detection on one core, in seconds. The fastest entries run first.
    pub seconds: u32,
    /// A summary of the reported failure.
    pub says: &'static str,
}

const fn seeds(
    mutation: Mutation,
    (scenario, first, last, seconds): (&'static str, u64, u64, u64),
    cost_seconds: u32,
    symptom: &'static str,
) -> Entry {
    let detector = Detector::Seeds(SeedRange { scenario, first, last, seconds });
    Entry { mutation, finder: detector, seconds: cost_seconds, says: symptom }
}

const fn test(
    mutation: Mutation,
    (target, name): (&'static str, &'static str),
    cost_seconds: u32,
    symptom: &'static str,
) -> Entry {
    let detector = Detector::Test(TestName { target, name });
    Entry { mutation, finder: detector, seconds: cost_seconds, says: symptom }
}

/// All planted bugs, each with the check that detects it.
pub const TABLE: &[Entry] = &[
    seeds(
        Mutation::SkipRowSync,
        ("set", 1, 60, 20),
        1,
        "I2: an acknowledged element is not listed",
    ),
    test(
        Mutation::SkipSegmentSync,
        ("store_crash", "acknowledged_extents_survive_a_power_failure_at_every_step"),
        3,
        "a chunk of an acknowledged extent cannot be read",
    ),
    test(
        Mutation::SkipReplay,
        ("store_crash", "acknowledged_extents_survive_a_power_failure_at_every_step"),
        4,
        "an acknowledged extent is lost",
    ),
    test(
        Mutation::UnlinkUnsettled,
        ("store_compaction", "segment_is_removed_only_after_replacement_rows_are_durable"),
        3,
        "a read refers to a deleted segment",
    ),
    seeds(
        Mutation::ReadOne,
        ("objects", 1, 60, 20),
        28,
        "I2: a read returns a write older than the acknowledged one",
    ),
    seeds(
        Mutation::WriteOne,
        ("objects", 1, 60, 20),
        37,
        "I2: a read returns a write older than the acknowledged one",
    ),
    test(
        Mutation::AbsentForUnknown,
        ("catalog", "minority_of_replicas_cannot_report_a_key_as_absent"),
        1,
        "a key is reported as absent after only one of three replicas responded",
    ),
    seeds(
        Mutation::UncertainIsFailed,
        ("objects", 1, 60, 20),
        22,
        "I9: a write that was reported as failed is visible",
    ),
    test(
        Mutation::FallbackInQuorum,
        ("catalog", "strict_bucket_uses_no_fallback_nodes"),
        2,
        "a strict write succeeds with one of three replicas",
    ),
    test(
        Mutation::FallbackInProof,
        ("repair", "replica_that_missed_a_delete_resurrects_nothing"),
        2,
        "tombstones are purged while a replica is down",
    ),
    seeds(
        Mutation::CountRebuilding,
        ("set", 164, 223, 20),
        2,
        "I2: an acknowledged element is not listed",
    ),
    seeds(
        Mutation::DropHints,
        ("sloppy", 1, 60, 20),
        5,
        "I3: a row remains on a node that is not a replica",
    ),
    test(
        Mutation::HintStruckEarly,
        ("repair", "hint_is_retained_until_its_replica_acknowledges_the_row"),
        2,
        "hints are deleted although their target replica is unreachable",
    ),
    seeds(
        Mutation::GuestForOneOnly,
        ("sloppy", 1, 60, 20),
        5,
        "I2: a hint remains without its row",
    ),
    test(
        Mutation::PurgeByAge,
        ("repair", "replica_that_missed_a_delete_resurrects_nothing"),
        2,
        "tombstones are purged while a replica is down",
    ),
    seeds(Mutation::ForgetFloors, ("graves", 1, 60, 20), 3, "I4: a deleted value reappears"),
    seeds(Mutation::IgnoreFloors, ("graves", 1, 60, 20), 2, "I4: a deleted value reappears"),
    test(
        Mutation::PurgeUnseen,
        ("repair", "old_disk_restored_during_a_repair_round_resurrects_nothing"),
        4,
        "a deleted value reappears",
    ),
    test(
        Mutation::PurgePastKvHints,
        ("strong", "outages::hinted_values_on_a_returning_node_are_neither_lost_nor_resurrected"),
        1,
        "an acknowledged value is lost",
    ),
    test(
        Mutation::PurgePastObjectHints,
        ("strong", "outages::hinted_objects_on_a_returning_node_are_neither_lost_nor_resurrected"),
        1,
        "an acknowledged object is lost",
    ),
    test(
        Mutation::PurgeWithStaleBuckets,
        (
            "strong",
            "outages::replicas_that_are_cut_off_allow_for_a_sloppy_bucket_that_they_do_not_know",
        ),
        1,
        "an acknowledged object is lost",
    ),
    test(
        Mutation::PurgeAfterReassignment,
        ("strong", "outages::no_replica_purges_if_the_epoch_changes_during_the_round"),
        1,
        "a tombstone is purged in an epoch that was not verified",
    ),
    test(
        Mutation::FenceVotersOnly,
        ("strong", "outages::bucket_change_needs_a_majority_of_the_replicas"),
        1,
        "a change is acknowledged while two replicas lack it",
    ),
    test(
        Mutation::FenceNewReplicasOnly,
        ("strong", "outages::bucket_change_needs_a_majority_of_the_previous_replicas"),
        1,
        "a change is acknowledged while two previous replicas lack it",
    ),
    test(
        Mutation::FenceWithStaleLayout,
        ("strong", "outages::bucket_change_does_not_count_replicas_of_an_outdated_layout"),
        1,
        "a change is acknowledged while two new replicas lack it",
    ),
    test(
        Mutation::JoinWithoutBuckets,
        ("strong", "outages::joining_replica_has_the_bucket_epoch_before_it_counts"),
        1,
        "a replica counts with an outdated bucket epoch",
    ),
    test(
        Mutation::TrustAnyPeer,
        ("strong", "outages::members_that_missed_a_change_together_store_no_write"),
        1,
        "a replica stores a write from before an acknowledged change",
    ),
    seeds(
        Mutation::NewcomerCounts,
        ("successors", 18, 77, 20),
        30,
        "I2: an acknowledged element is not listed",
    ),
    test(
        Mutation::IgnoreFence,
        ("repair", "fence_rejects_old_client_writes_but_accepts_repair_writes"),
        1,
        "a write older than the fence is accepted",
    ),
    seeds(Mutation::OlderWins, ("graves", 1, 60, 20), 1, "I2: a read returns an overwritten value"),
    seeds(
        Mutation::DropSiblings,
        ("sloppy", 1, 60, 20),
        3,
        "I2: a concurrent value is lost although no client read it",
    ),
    seeds(
        Mutation::ReuseActors,
        ("sloppy", 1, 60, 20),
        5,
        "I2: a concurrent value is lost although no client read it",
    ),
    test(
        Mutation::StampBelowSeen,
        ("catalog", "restarted_nodes_assign_timestamps_above_the_replaced_version"),
        2,
        "a later write gets a lower timestamp than an earlier write",
    ),
    test(
        Mutation::NotMintedAgain,
        ("catalog", "write_through_a_slow_clock_supersedes_earlier_writes"),
        2,
        "an acknowledged write is hidden by an earlier write",
    ),
    seeds(
        Mutation::LeafLeftBehind,
        ("graves", 1, 60, 20),
        1,
        "I3: a Merkle leaf does not match its rows",
    ),
    seeds(
        Mutation::InlineUnchecked,
        ("set", 1, 60, 20),
        12,
        "I1: inline bytes do not match their object record",
    ),
    seeds(
        Mutation::ChunksUnchecked,
        ("objects", 1, 60, 20),
        31,
        "I5: a read returns bytes that differ from the written bytes",
    ),
    test(
        Mutation::DamageIsAbsence,
        ("repair", "corrupt_inline_data_is_repaired_in_the_background"),
        3,
        "corrupt data is not repaired",
    ),
    seeds(
        Mutation::FreeUnasked,
        ("objects", 1, 60, 20),
        12,
        "I9: no replica of acknowledged data remains",
    ),
    seeds(
        Mutation::AskOldName,
        ("values", 99, 158, 30),
        1,
        "I8: no replica of a version's data remains",
    ),
    test(
        Mutation::OrphansEarly,
        ("catalog", "extents_of_a_slow_upload_are_not_collected_as_orphans"),
        4,
        "the data of an in-flight write is deleted",
    ),
    test(
        Mutation::CompleteAgain,
        ("catalog", "late_completion_does_not_overwrite_a_newer_write"),
        4,
        "an older object supersedes a newer object",
    ),
    seeds(
        Mutation::IgnoreEpochs,
        ("buckets", 1, 60, 20),
        3,
        "I3: the bucket of an acknowledged object is deleted",
    ),
    test(
        Mutation::PromiseNotStored,
        ("strong", "races::anti_entropy_breaks_no_promise"),
        1,
        "a replica accepts a value with a ballot below its promise",
    ),
    seeds(
        Mutation::AcceptNotStored,
        ("strong", 1, 60, 20),
        15,
        "I2: an acknowledged object is not listed",
    ),
    test(
        Mutation::MinorityRead,
        ("strong", "races::value_read_from_one_replica_survives_its_isolation"),
        1,
        "a value that was read disappears when one replica is down",
    ),
    seeds(
        Mutation::UnknownIsFailed,
        ("strong", 22, 81, 20),
        12,
        "I2: the history is not linearizable",
    ),
    test(
        Mutation::ReplayIgnoresPromise,
        ("strong", "races::anti_entropy_breaks_no_promise"),
        1,
        "a replica accepts a value with a ballot below its promise",
    ),
    test(
        Mutation::WipedVotes,
        ("strong", "races::wiped_node_does_not_vote_before_it_is_rebuilt"),
        1,
        "a node that lost its votes counts toward a majority",
    ),
    test(
        Mutation::MismatchFromMinority,
        ("strong", "races::precondition_does_not_fail_on_an_uncommitted_write"),
        1,
        "a precondition fails because of a value that later disappears",
    ),
    test(
        Mutation::PlainOnStrong,
        ("strong", "rules::quorum_write_is_rejected_on_a_row_written_by_paxos"),
        1,
        "a replica that missed the bucket change accepts a non-Paxos write",
    ),
    test(
        Mutation::HeadBeforeBytes,
        ("strong", "rules::record_is_written_only_after_its_data_reaches_a_majority"),
        1,
        "a gateway crashes and no other replica has the data",
    ),
    test(
        Mutation::NeverSettled,
        ("strong", "rules::paxos_round_repairs_a_row_blocked_by_a_promise"),
        1,
        "replicas never converge",
    ),
    test(
        Mutation::FollowAnyClock,
        ("strong", "rules::fast_clock_does_not_advance_other_clocks"),
        1,
        "a node with a correct clock adopts the timestamps of a skewed clock",
    ),
    test(
        Mutation::SwapUnstored,
        ("versions", "concurrent_puts_each_create_a_version"),
        1,
        "an acknowledged version is lost",
    ),
    test(
        Mutation::ActOnVotes,
        ("strong", "changes::no_member_applies_an_undecided_change"),
        1,
        "a member applies a change that was never confirmed to its proposer",
    ),
    test(
        Mutation::LockUnasked,
        ("versions", "racing_deletion_never_removes_a_version_under_legal_hold"),
        1,
        "a locked version is deleted",
    ),
    test(
        Mutation::BelieveOwnClock,
        ("catalog", "cluster_time::node_without_confirmed_time_deletes_nothing"),
        1,
        "a value is deleted before it expires",
    ),
    test(
        Mutation::DateByStamps,
        ("catalog", "overwritten_object_is_freed_on_time_after_the_clocks_were_ahead"),
        1,
        "unreferenced data is freed hours late",
    ),
    test(
        Mutation::SwapAnyBody,
        ("packing", "client_writes_during_packing_win"),
        1,
        "an overwritten object reappears",
    ),
    test(
        Mutation::AppendAnyBase,
        ("appends", "only_one_append_succeeds_at_each_offset"),
        1,
        "two appends at one offset are acknowledged",
    ),
    test(
        Mutation::FreeSharedExtents,
        ("appends", "extents_that_both_manifests_list_are_retained"),
        1,
        "an appended object becomes unreadable",
    ),
    test(
        Mutation::PackAnyLevel,
        ("packing", "only_strong_buckets_are_packed"),
        1,
        "the objects of a strict bucket are packed",
    ),
    test(
        Mutation::PackBeforeFragments,
        ("packing", "pack_without_all_fragments_is_never_referenced_and_raises_a_warning"),
        1,
        "records reference a pack that lacks a fragment",
    ),
    test(
        Mutation::PackSwapsLate,
        ("packing", "stalled_packer_cannot_reference_a_freed_pack"),
        1,
        "records reference a freed pack",
    ),
    test(
        Mutation::PackFreedEarly,
        ("packing", "pack_is_retained_while_its_writer_could_still_reference_it"),
        1,
        "a pack is given up before the fence has passed its start time",
    ),
    test(
        Mutation::PackAsksOneMember,
        ("packing", "deletions_spare_their_neighbours_and_a_sparse_pack_is_repacked"),
        1,
        "one deletion frees the data of other objects",
    ),
    test(
        Mutation::PackIgnoresVersions,
        ("packing", "noncurrent_versions_keep_their_pack_alive_and_are_repacked"),
        1,
        "the data of noncurrent versions is freed",
    ),
    test(
        Mutation::PackFreedByMajority,
        ("packing", "pack_is_retained_while_a_replica_of_its_members_is_down"),
        1,
        "a pack is freed while a replica of its members is down",
    ),
    test(
        Mutation::PackFreedWithoutGrace,
        ("packing", "download_continues_for_a_grace_period_after_its_pack_is_found_unreferenced"),
        1,
        "a download fails because its pack is freed",
    ),
    test(
        Mutation::PackOnFullDisks,
        ("packing", "packing_stops_when_the_disks_are_nearly_full"),
        1,
        "a node with full disks tries to write a pack",
    ),
    test(
        Mutation::PackForOldMembers,
        ("packing", "packing_waits_until_every_member_supports_it"),
        1,
        "objects are packed although a member cannot read them",
    ),
    test(
        Mutation::LostDiskUnflagged,
        ("disks", "extents_of_a_lost_disk_count_as_missing_until_restored"),
        1,
        "lost data is not counted as missing",
    ),
    test(
        Mutation::LossUnrecorded,
        ("health", "removing_the_only_replica_while_it_is_down_is_reported_as_a_loss"),
        1,
        "I11: objects return 404 but the status does not report DATA_LOST",
    ),
    test(
        Mutation::UsageFromIncompleteReplica,
        ("catalog", "ranges::usage_quotas_and_listings_cover_ranges_that_split_and_move"),
        1,
        "the usage of a bucket omits the ranges of a replica that is catching up",
    ),
    test(
        Mutation::ShortExtentReplicated,
        (
            "catalog",
            "wide_buckets::a_bucket_with_4_plus_2_is_fully_available_with_two_of_six_nodes_down",
        ),
        1,
        "the last part of an erasure-coded object has only three replicas",
    ),
    test(
        Mutation::GarbageCounts,
        ("health", "unreferenced_fragments_raise_no_alarm_and_do_not_delay_a_rebalance"),
        2,
        "I11: BYTES_MISSING is reported although every object is complete",
    ),
    test(
        Mutation::OutByOneVoter,
        ("healing", "restarted_voters_start_their_timers_again"),
        2,
        "a member is marked out although most voters have just restarted",
    ),
    test(
        Mutation::OutDuringOutage,
        ("healing", "zone_outage_marks_no_member_out_even_when_it_ends_unevenly"),
        2,
        "a member is marked out while its zone is down",
    ),
    test(
        Mutation::OutageTimeCounts,
        ("healing", "zone_outage_marks_no_member_out_even_when_it_ends_unevenly"),
        2,
        "the last member to return from a zone outage is marked out",
    ),
    test(
        Mutation::OutWithoutSpare,
        ("healing", "member_stays_in_if_an_erasure_code_needs_it"),
        2,
        "the status does not report that a code needs the member",
    ),
    test(
        Mutation::OutWithoutSources,
        ("healing", "member_stays_in_if_it_holds_the_only_replica"),
        2,
        "a plan starts that cannot finish",
    ),
    test(
        Mutation::OutOntoFullDisks,
        ("healing", "member_stays_in_if_its_data_does_not_fit"),
        2,
        "a plan moves data onto a full disk",
    ),
    test(
        Mutation::OutOverOperator,
        ("healing", "member_stays_in_while_an_operator_changes_the_layout"),
        2,
        "an automatic plan discards staged changes",
    ),
    test(
        Mutation::OutInMaintenance,
        ("healing", "maintenance_defers_marking_out_until_it_expires"),
        2,
        "a member in maintenance is marked out",
    ),
    test(
        Mutation::OutBeforeUpgrade,
        ("healing", "member_stays_in_until_all_members_are_upgraded"),
        2,
        "a layout is committed that an older member would reject",
    ),
    test(
        Mutation::OutIsForgotten,
        ("healing", "dead_member_is_marked_out_and_returns_without_resurrecting_data"),
        2,
        "I4: purges no longer wait for a member that holds old rows",
    ),
    test(
        Mutation::RebuildIgnoresOut,
        ("healing", "wiped_replica_waits_for_the_out_member_that_shared_its_writes"),
        2,
        "I2: a wiped replica counts with only one intact source",
    ),
    test(
        Mutation::SplitKeepsEpoch,
        ("members", "split_rules::every_partition_whose_bounds_change_gets_a_new_epoch"),
        1,
        "a node with an older layout would take a part for the whole",
    ),
    test(
        Mutation::SplitWhileJoining,
        ("members", "split_rules::bounds_stay_while_a_replica_is_joining"),
        1,
        "a split hides a joining replica",
    ),
    test(
        Mutation::SplitDuringPlan,
        ("members", "split_rules::bounds_stay_while_a_plan_is_in_progress"),
        1,
        "a layout and its target have different partitions",
    ),
    test(
        Mutation::SplitForgetsWatermark,
        ("members", "splits::new_partitions_inherit_the_watermarks_even_if_a_node_skips_layouts"),
        2,
        "I4: a new partition would accept purged rows",
    ),
    test(
        Mutation::SplitForgetsCatchUp,
        ("members", "splits::replica_that_has_caught_up_counts_for_new_partitions"),
        2,
        "a complete replica stops counting toward quorums",
    ),
    test(
        Mutation::SplitForgetsRebuild,
        ("members", "splits::wiped_node_counts_only_for_the_parts_of_rebuilt_partitions"),
        2,
        "a rebuilt replica stops counting toward quorums",
    ),
    test(
        Mutation::StaleLeavesUsed,
        ("members", "splits::exchange_after_a_split_does_not_overlook_a_missing_row"),
        2,
        "I3: an exchange completes although a replica lacks a row",
    ),
    test(
        Mutation::StaleLeavesForgotten,
        ("members", "splits::exchange_after_a_split_and_a_restart_does_not_overlook_a_missing_row"),
        2,
        "I3: an exchange completes although a replica lacks a row",
    ),
    test(
        Mutation::ScanPastRange,
        ("members", "splits::listing_is_complete_and_ordered_while_ranges_move"),
        2,
        "I2: a listing omits the keys of later ranges",
    ),
    test(
        Mutation::HandoffPastRange,
        ("members", "splits::handoff_of_a_range_leaves_the_other_ranges_in_place"),
        2,
        "I6: a handoff includes rows of other ranges",
    ),
    test(
        Mutation::EraseSplitOffRow,
        ("members", "splits::erasure_skips_a_row_that_was_split_off"),
        2,
        "a row is erased under the watermark of another partition",
    ),
    test(
        Mutation::WidenAtOnce,
        ("members", "split_rules::range_gains_and_loses_one_replica_per_epoch"),
        1,
        "the majorities of consecutive epochs do not intersect",
    ),
    test(
        Mutation::UserActsAsAccount,
        (LIBRARY, "identities::tests::user_has_only_the_rights_of_its_policies_and_enabled_groups"),
        1,
        "a user performs an action that no policy allows",
    ),
    test(
        Mutation::IgnoreSessionPolicy,
        (LIBRARY, "identities::tests::policies_of_keys_and_sessions_narrow_every_later_session"),
        1,
        "a session performs an action outside its policy",
    ),
    test(
        Mutation::IgnoreIdentityDeny,
        (LIBRARY, "identities::tests::deny_in_any_policy_wins"),
        1,
        "a user performs an action that its group denies",
    ),
    test(
        Mutation::IgnoreRevocation,
        (LIBRARY, "identities::tests::session_ends_with_its_key_user_or_role"),
        1,
        "a revoked token is accepted",
    ),
    test(
        Mutation::ImportOverDeletion,
        ("strong", "import::copy_never_replaces_a_write_or_a_deletion"),
        1,
        "an import revives a deleted key",
    ),
    test(
        Mutation::ImportAfterEnd,
        ("strong", "import::copy_in_flight_at_the_end_of_the_import_is_rejected"),
        1,
        "a late copy revives a deleted key",
    ),
    test(
        Mutation::SiteCommitsStaleValue,
        ("strong", "site_registry::change_at_a_stale_site_keeps_the_earlier_change"),
        1,
        "one site's change overwrites another's",
    ),
    test(
        Mutation::PromotionWithoutHandover,
        ("strong", "site_registry::new_principal_has_the_last_change_of_its_predecessor"),
        1,
        "an acknowledged registry change is lost",
    ),
    test(
        Mutation::DeletionWithoutHome,
        ("strong", "site_registry::bucket_with_data_at_its_home_cannot_be_deleted_elsewhere"),
        1,
        "a bucket with data is deleted",
    ),
    test(
        Mutation::PrincipalIgnoresTerm,
        ("strong", "site_registry::isolated_principal_steps_down_and_reports_its_lost_change"),
        1,
        "two sites remain principal",
    ),
    test(
        Mutation::OverwriteDropsOutbox,
        ("strong", "outbox::deletion_is_not_purged_before_it_is_delivered"),
        1,
        "the event of an overwritten write is lost",
    ),
    test(
        Mutation::BlindWriteWhenSubscribed,
        ("strong", "outbox::gateway_with_an_outdated_bucket_record_causes_an_event"),
        1,
        "a write has no event",
    ),
    test(
        Mutation::DeliverUndecided,
        ("strong", "outbox::write_that_only_an_isolated_replica_accepted_has_no_event"),
        1,
        "a write that never happened has an event",
    ),
    test(
        Mutation::AcknowledgeUndelivered,
        ("strong", "outbox::acknowledgement_does_not_change_the_modification_time"),
        1,
        "an event is lost while its target is down",
    ),
    test(
        Mutation::AcknowledgeAllEntries,
        (LIBRARY, "rows::outbox::tests::acknowledgement_removes_only_what_was_delivered"),
        1,
        "the event of a concurrent write is lost",
    ),
    test(
        Mutation::AcknowledgementIsWrite,
        ("strong", "outbox::acknowledgement_does_not_change_the_modification_time"),
        1,
        "Last-Modified changes when an event is delivered",
    ),
    test(
        Mutation::SequencerFromClock,
        (LIBRARY, "rows::outbox::tests::slow_clock_does_not_lower_the_sequencer"),
        1,
        "a later write has a lower sequencer",
    ),
    test(
        Mutation::PurgePendingDeletion,
        ("strong", "outbox::deletion_is_not_purged_before_it_is_delivered"),
        1,
        "the events of a deleted key are lost",
    ),
    test(
        Mutation::OverflowNotStored,
        ("strong", "outbox::hot_key_keeps_every_event_in_order_while_the_target_is_down"),
        1,
        "events of a hot key are lost",
    ),
    test(
        Mutation::DeliverVoidDeletion,
        ("strong", "outbox::void_deletion_of_a_version_has_no_event"),
        1,
        "an existing version is reported as deleted",
    ),
    test(
        Mutation::ReplicaIgnoresStamps,
        ("strong", "replicas::rules::late_replica_does_not_replace_a_newer_object"),
        1,
        "an outdated object replaces a newer one",
    ),
    test(
        Mutation::StampFromClock,
        ("strong", "replicas::rules::local_write_supersedes_a_replica_with_a_greater_stamp"),
        1,
        "the sites keep different objects",
    ),
    test(
        Mutation::SiteAccessIgnored,
        ("strong", "replicas::rules::frozen_site_rejects_earlier_requests_and_accepts_replicas"),
        1,
        "a frozen bucket accepts a write",
    ),
    test(
        Mutation::SwitchAfterThaw,
        (LIBRARY, "settings::placement_change::tests::switch_fails_after_its_freeze_was_replaced"),
        1,
        "an undrained home is replaced",
    ),
    test(
        Mutation::FailedHomeReceives,
        ("site_merge", "losing_write_is_saved_although_the_winner_arrives_first"),
        1,
        "the losing write is not set aside",
    ),
    test(
        Mutation::StampWithoutTerm,
        ("strong", "replicas::rules::write_of_a_failed_home_is_set_aside_as_a_conflict"),
        1,
        "a failed home overwrites the new home's object",
    ),
    test(
        Mutation::MetadataStampsData,
        ("strong", "replicas::rules::tag_change_does_not_revive_a_deleted_object"),
        1,
        "a deleted object returns",
    ),
    test(
        Mutation::ReplicaTicketIgnored,
        ("strong", "replicas::rules::request_delayed_beyond_a_purge_is_rejected"),
        1,
        "a deleted object returns",
    ),
    test(
        Mutation::DeletionNotPassedOn,
        ("strong", "replicas::rules::third_site_does_not_revive_an_object_after_a_purge"),
        1,
        "a deleted object returns",
    ),
    test(
        Mutation::UnknownVersionDeletionIgnored,
        ("strong", "replicas::rules::deletion_that_overtakes_its_version_still_deletes_it"),
        1,
        "a deleted version returns",
    ),
    test(
        Mutation::OlderReplicaNotLinked,
        ("strong", "replicas::rules::versions_of_two_sites_form_a_union"),
        1,
        "a replicated version is not listed",
    ),
    test(
        Mutation::NullFloorIgnored,
        ("strong", "replicas::rules::replaced_null_version_does_not_return"),
        1,
        "a replaced version returns",
    ),
    test(
        Mutation::OldReplicaFreed,
        ("strong", "replicas::rules::data_of_old_replicas_survives_garbage_collection"),
        1,
        "the data of a replica is freed",
    ),
    test(
        Mutation::UnlinkedReplicaFreed,
        ("strong", "replicas::rules::data_of_an_unlinked_replica_survives_garbage_collection"),
        1,
        "the data of a replica is freed",
    ),
    test(
        Mutation::DiscardUnknownSubscription,
        (LIBRARY, "outbox::census::tests::lane_waits_for_the_epoch_of_its_subscription"),
        1,
        "the events of a new subscription are discarded",
    ),
    test(
        Mutation::BatchIgnoresEarlierWrites,
        ("strong", "contention::contended_register_loses_no_increment_and_fails_no_request"),
        1,
        "two compare-and-swaps of one value succeed",
    ),
    seeds(
        Mutation::ExpiryNotRecorded,
        ("strong-key-types", 1, 20, 20),
        2,
        "I3: expired keys are still stored",
    ),
    test(
        Mutation::SumForeignIncrements,
        (LIBRARY, "values::data_type_tests::counter_has_one_sibling_for_each_actor"),
        1,
        "a replica replaces the increments of other actors",
    ),
    seeds(
        Mutation::UpdateRemovesUnobserved,
        ("key-types", 1, 20, 20),
        2,
        "I2: an acknowledged increment or member is lost",
    ),
];

/// Formats the list of planted bugs: the effect of each bug, the check that detects it, and the
/// reported violation.
#[must_use]
pub fn list() -> String {
    let mut text = String::new();
    for Bug { name, about, detector, symptom, .. } in crate::bugs::all() {
        let by = match detector {
            Detector::Seeds(SeedRange { scenario, first, last, seconds }) => {
                format!("scenario {scenario}, seeds {first} to {last}, {seconds} s")
            }
            Detector::Test(TestName { target, name }) => format!("test {target}: {name}"),
        };

        let _infallible =
            writeln!(text, "{name}: {about}\n    found by {by}\n    reported as {symptom}");
    }
    text
}

/// The result of one run with a planted bug.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The bug was detected. Contains the first violation.
    Caught(String),
    /// The run reported no violation.
    Survived,
    /// The run also fails without the bug. Contains the first violation of that run.
    Unclean(String),
}

/// Runs one seed, with the bug `mutation` planted if it is set.
///
/// # Errors
/// Returns an error if the binary was built without planted bugs or the run cannot complete.
pub fn run_with(
    mutation: Option<Mutation>,
    scenario: Scenario,
    seed: Seed,
    options: RunOptions,
) -> anyhow::Result<Report> {
    run_plan(mutation, scenario, (seed, &(scenario.draw)(seed, options.span)), options)
}

/// Runs a plan, with the bug `mutation` planted if it is set.
///
/// # Errors
/// Returns the same errors as [`run_with`].
pub fn run_plan(
    mutation: Option<Mutation>,
    scenario: Scenario,
    (seed, plan): (Seed, &Plan),
    options: RunOptions,
) -> anyhow::Result<Report> {
    // Without a mutation, a bug from `QUORATE_PLANT` or from the caller stays active.
    mutation.map_or(Ok(()), |it| plant(Some(it.name())))?;
    let result = std::panic::catch_unwind(AssertUnwindSafe(|| (scenario.run)(seed, plan, options)));
    mutation.map_or(Ok(()), |_| plant(None))?;
    match result {
        Ok(report) => report,
        Err(_) => anyhow::bail!("seed {} of {} panicked", seed.0, scenario.name),
    }
}

#[cfg(feature = "mutations")]
fn plant(mutation: Option<&'static str>) -> anyhow::Result<()> {
    quorate_base::env::mutation::plant_bug(mutation);
    Ok(())
}

#[cfg(not(feature = "mutations"))]
fn plant(mutation: Option<&'static str>) -> anyhow::Result<()> {
    match mutation {
        None => Ok(()),
        Some(_) => anyhow::bail!("build with --features mutations to plant bugs"),
    }
}

/// Checks that a run fails with the bug and passes without it. A run that cannot complete counts as
/// a failure.
///
/// # Errors
/// Returns an error if the binary was built without planted bugs or the scenario does not exist.
pub fn evaluate(mutation: Mutation, trial: Trial) -> anyhow::Result<Verdict> {
    evaluate_bug(mutation.name(), trial)
}

/// Works like [`evaluate`] for any bug of [`crate::bugs::all`].
///
/// # Errors
/// Returns the errors of [`evaluate`].
pub fn evaluate_bug(name: &'static str, trial: Trial) -> anyhow::Result<Verdict> {
    let scenario = scenario_of(trial.scenario)?;
    let span = Duration::from_secs(trial.seconds);
    let options = RunOptions { span, text: TextLog::Off };
    let run = |bug| {
        plant(bug)?;
        let failure = first_failure(run_with(None, scenario, Seed(trial.seed), options));
        plant(None).map(|()| failure)
    };
    let Some(failure) = run(Some(name))? else { return Ok(Verdict::Survived) };
    Ok(run(None)?.map_or(Verdict::Caught(failure), Verdict::Unclean))
}

/// Returns the first line of the run's first violation or error.
fn first_failure(result: anyhow::Result<Report>) -> Option<String> {
    let failure = match result {
        Ok(report) => report.violations.into_iter().next()?,
        Err(error) => error.to_string(),
    };
    Some(failure.lines().next().unwrap_or_default().to_owned())
}

/// Looks up a planted bug by name.
///
/// # Errors
/// Returns an error if no bug has this name.
pub fn find(name: &str) -> anyhow::Result<Mutation> {
    let found = Mutation::ALL.iter().find(|mutation| mutation.name() == name);
    found.copied().with_context(|| {
        format!("unknown mutation '{name}'; run 'mutations --list' to list the mutations")
    })
}

/// Looks up a scenario by name.
///
/// # Errors
/// Returns an error if no scenario has this name.
pub fn scenario_of(name: &str) -> anyhow::Result<Scenario> {
    scenario::find(name)
        .with_context(|| format!("unknown scenario '{name}'; use --list to list the scenarios"))
}
