//! Mutation testing: maps each planted bug to the seeds or test that detects it. This shows which
//! bugs a passing run rules out.

use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::Context;
use quorate::env::mutation::Mutation;

use crate::entropy::Seed;
use crate::scenario::{self, Plan, Report, RunOptions, Scenario};
use crate::trace::TextLog;

/// The check that detects a planted bug.
#[derive(Clone, Copy, Debug)]
pub enum Finder {
    /// At least one seed in a range fails.
    Seeds(Search),
    /// A test fails.
    Test(TestName),
}

/// A range of seeds in which a bug must be detected.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The first seed.
    pub first: u64,
    /// The last seed, inclusive.
    pub last: u64,
    /// The duration of the fault phase, in simulated seconds.
    pub seconds: u64,
}

/// The name of a test in this package.
#[derive(Clone, Copy, Debug)]
pub struct TestName {
    /// The test binary.
    pub target: &'static str,
    /// The test's name, including its module path.
    pub name: &'static str,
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
    pub finder: Finder,
    /// The approximate time to detection on one core, in seconds. The fastest entries run first.
    pub seconds: u32,
    /// A summary of the reported failure.
    pub says: &'static str,
}

const fn seeds(
    mutation: Mutation,
    (scenario, first, last, seconds): (&'static str, u64, u64, u64),
    took: u32,
    says: &'static str,
) -> Entry {
    let finder = Finder::Seeds(Search { scenario, first, last, seconds });
    Entry { mutation, finder, seconds: took, says }
}

const fn test(
    mutation: Mutation,
    (target, name): (&'static str, &'static str),
    took: u32,
    says: &'static str,
) -> Entry {
    let finder = Finder::Test(TestName { target, name });
    Entry { mutation, finder, seconds: took, says }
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
        ("store_crash", "what_was_acknowledged_survives_a_power_cut_at_every_step"),
        3,
        "a chunk of an acknowledged extent cannot be read",
    ),
    test(
        Mutation::SkipReplay,
        ("store_crash", "what_was_acknowledged_survives_a_power_cut_at_every_step"),
        4,
        "an acknowledged extent is lost",
    ),
    test(
        Mutation::UnlinkUnsettled,
        (
            "store_compaction",
            "a_segment_goes_only_once_the_rows_that_replace_its_extents_are_durable",
        ),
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
        ("catalog", "too_few_owners_cannot_say_that_there_is_nothing"),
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
        ("catalog", "nobody_stands_in_for_the_owners_of_a_strict_bucket"),
        2,
        "a strict write succeeds with one of three replicas",
    ),
    seeds(
        Mutation::FallbackInProof,
        ("graves", 1, 60, 20),
        2,
        "I3: a partition is verified in sync without one of its replicas",
    ),
    seeds(
        Mutation::CountRebuilding,
        ("set", 130, 209, 20),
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
        ("repair", "a_hint_stays_until_its_owner_has_said_that_it_has_the_row"),
        2,
        "hints are deleted although their target replica is unreachable",
    ),
    seeds(
        Mutation::GuestForOneOnly,
        ("sloppy", 1, 60, 20),
        5,
        "I2: a hint remains without its row",
    ),
    seeds(Mutation::PurgeByAge, ("graves", 1, 60, 20), 2, "I4: a deleted value reappears"),
    seeds(Mutation::ForgetFloors, ("graves", 1, 60, 20), 3, "I4: a deleted value reappears"),
    seeds(Mutation::IgnoreFloors, ("graves", 1, 60, 20), 2, "I4: a deleted value reappears"),
    test(
        Mutation::PurgeUnseen,
        ("repair", "an_old_disk_that_is_put_back_in_the_middle_of_a_round_brings_nothing_back"),
        4,
        "a deleted value reappears",
    ),
    seeds(
        Mutation::NewcomerCounts,
        ("successors", 1, 60, 20),
        30,
        "I2: an acknowledged element is not listed",
    ),
    test(
        Mutation::IgnoreFence,
        ("repair", "a_client_s_write_from_before_a_proof_is_refused_and_an_owner_s_is_taken"),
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
        ("catalog", "nodes_that_stamped_nothing_since_they_began_stamp_above_what_they_replace"),
        2,
        "a later write gets a lower timestamp than an earlier write",
    ),
    test(
        Mutation::NotMintedAgain,
        (
            "catalog",
            "a_write_through_a_slow_clock_stands_above_those_that_were_acknowledged_before",
        ),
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
        ("repair", "rotten_inline_bytes_are_found_and_mended_before_the_other_copies_are_needed"),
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
        ("values", 13, 72, 60),
        1,
        "I8: no replica of a version's data remains",
    ),
    test(
        Mutation::OrphansEarly,
        ("catalog", "the_bytes_of_a_body_that_comes_slowly_are_no_orphans"),
        4,
        "the data of an in-flight write is deleted",
    ),
    test(
        Mutation::CompleteAgain,
        ("catalog", "a_completion_that_is_ended_late_does_not_undo_what_was_written_since"),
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
        ("strong", "races::what_a_read_found_on_one_owner_is_found_when_that_owner_is_away"),
        1,
        "a value that was read disappears when one replica is down",
    ),
    seeds(
        Mutation::UnknownIsFailed,
        ("strong", 21, 80, 20),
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
        ("strong", "races::a_node_that_was_emptied_does_not_vote_as_its_old_self"),
        1,
        "a node that lost its votes counts toward a majority",
    ),
    test(
        Mutation::MismatchFromMinority,
        ("strong", "races::a_condition_is_not_missed_for_a_write_that_one_owner_has_alone"),
        1,
        "a precondition fails because of a value that later disappears",
    ),
    test(
        Mutation::PlainOnStrong,
        ("strong", "rules::a_plain_write_is_refused_where_a_round_decided_what_stands"),
        1,
        "a replica that missed the bucket change accepts a non-Paxos write",
    ),
    test(
        Mutation::HeadBeforeBytes,
        ("strong", "rules::no_head_is_written_before_its_bytes_are_at_a_majority"),
        1,
        "a gateway crashes and no other replica has the data",
    ),
    test(
        Mutation::NeverSettled,
        ("strong", "rules::a_round_settles_what_a_promise_kept_out"),
        1,
        "replicas never converge",
    ),
    test(
        Mutation::FollowAnyClock,
        ("strong", "rules::a_clock_that_is_ahead_drags_no_other_along"),
        1,
        "a node with a correct clock adopts the timestamps of a skewed clock",
    ),
    test(
        Mutation::SwapUnstored,
        ("versions", "racing_puts_all_stay_as_versions"),
        1,
        "an acknowledged version is lost",
    ),
    test(
        Mutation::ActOnVotes,
        ("strong", "changes::no_member_acts_on_a_change_that_is_not_decided"),
        1,
        "a member applies a change that was never confirmed to its proposer",
    ),
    test(
        Mutation::LockUnasked,
        ("versions", "no_interleaving_deletes_a_version_that_is_held"),
        1,
        "a locked version is deleted",
    ),
    test(
        Mutation::BelieveOwnClock,
        ("lifecycle", "a_node_that_just_started_with_a_clock_ahead_judges_no_retention_to_be_over"),
        1,
        "a version is deleted before its retention period ends",
    ),
    test(
        Mutation::DateByStamps,
        ("lifecycle", "a_version_keeps_parts_that_came_through_a_node_whose_clock_had_been_ahead"),
        1,
        "the data of a live version is garbage collected",
    ),
    test(
        Mutation::LostDiskUnflagged,
        ("disks", "what_a_lost_disk_had_counts_as_missing_until_it_is_on_the_other_disks"),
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
        Mutation::GarbageCounts,
        ("health", "fragments_that_no_object_refers_to_raise_no_alarm_and_delay_no_plan"),
        2,
        "I11: BYTES_MISSING is reported although every object is complete",
    ),
];

/// Formats the list of planted bugs: the effect of each bug, the check that detects it, and the
/// reported violation.
#[must_use]
pub fn list() -> String {
    let mut text = String::new();
    for Entry { mutation, finder, says, .. } in TABLE {
        let by = match finder {
            Finder::Seeds(Search { scenario, first, last, seconds }) => {
                format!("scenario {scenario}, seeds {first} to {last}, {seconds} s")
            }
            Finder::Test(TestName { target, name }) => format!("test {target}: {name}"),
        };
        let (name, about) = (mutation.name(), mutation.about());
        let _infallible =
            writeln!(text, "{name}: {about}\n    found by {by}\n    reported as {says}");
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

/// Runs one seed with a planted bug.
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

/// Runs a plan with a planted bug.
///
/// # Errors
/// Returns the same errors as [`run_with`].
pub fn run_plan(
    mutation: Option<Mutation>,
    scenario: Scenario,
    (seed, plan): (Seed, &Plan),
    options: RunOptions,
) -> anyhow::Result<Report> {
    plant(mutation)?;
    let ran = std::panic::catch_unwind(AssertUnwindSafe(|| (scenario.run)(seed, plan, options)));
    plant(None).or_else(|error| if mutation.is_none() { Ok(()) } else { Err(error) })?;
    match ran {
        Ok(report) => report,
        Err(_) => anyhow::bail!("seed {} of {} panicked", seed.0, scenario.name),
    }
}

#[cfg(feature = "mutations")]
fn plant(mutation: Option<Mutation>) -> anyhow::Result<()> {
    quorate::env::mutation::plant(mutation);
    Ok(())
}

#[cfg(not(feature = "mutations"))]
fn plant(mutation: Option<Mutation>) -> anyhow::Result<()> {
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
pub fn judge(mutation: Mutation, trial: Trial) -> anyhow::Result<Verdict> {
    plant(Some(mutation))?;
    let scenario = scenario_of(trial.scenario)?;
    let span = Duration::from_secs(trial.seconds);
    let options = RunOptions { span, text: TextLog::Off };
    let run = |mutation| noticed(run_with(mutation, scenario, Seed(trial.seed), options));
    Ok(match (run(Some(mutation)), run(None)) {
        (None, _) => Verdict::Survived,
        (Some(_), Some(other)) => Verdict::Unclean(other),
        (Some(what), None) => Verdict::Caught(what),
    })
}

/// Returns the first line of the run's first violation or error.
fn noticed(ran: anyhow::Result<Report>) -> Option<String> {
    let what = match ran {
        Ok(report) => report.violations.into_iter().next()?,
        Err(error) => error.to_string(),
    };
    Some(what.lines().next().unwrap_or_default().to_owned())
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
