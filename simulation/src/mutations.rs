//! Planted bugs: which seed or test finds which, so that it is known what a clean run proves.

use std::fmt::Write as _;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use anyhow::Context;
use quorate::env::mutation::Mutation;

use crate::entropy::Seed;
use crate::scenario::{self, Plan, Report, RunOptions, Scenario};
use crate::trace::TextLog;

/// Who finds a planted bug.
#[derive(Clone, Copy, Debug)]
pub enum Finder {
    /// One of these seeds of a scenario.
    Seeds(Search),
    /// This test, which fails with the bug.
    Test(TestName),
}

/// Where a bug is looked for, and must be found.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The first seed.
    pub first: u64,
    /// The last seed.
    pub last: u64,
    /// Simulated seconds of faults.
    pub seconds: u64,
}

/// A test of this package.
#[derive(Clone, Copy, Debug)]
pub struct TestName {
    /// The test binary.
    pub target: &'static str,
    /// The test's name in it, with its module if it is in one.
    pub name: &'static str,
}

/// One run in which a bug is looked for.
#[derive(Clone, Copy, Debug)]
pub struct Trial {
    /// The scenario's name.
    pub scenario: &'static str,
    /// The seed.
    pub seed: u64,
    /// Simulated seconds of faults.
    pub seconds: u64,
}

/// One planted bug and who finds it.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The bug.
    pub mutation: Mutation,
    /// Who finds it.
    pub finder: Finder,
    /// Seconds until then on one core, about: what is found soonest is run first.
    pub seconds: u32,
    /// What is reported, in short.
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

/// The bugs that can be planted, and what finds each.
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
        "a chunk is looked for in a segment that is gone",
    ),
    seeds(
        Mutation::ReadOne,
        ("objects", 1, 60, 20),
        28,
        "I2: an older write is found than was acknowledged",
    ),
    seeds(
        Mutation::WriteOne,
        ("objects", 1, 60, 20),
        37,
        "I2: an older write is found than was acknowledged",
    ),
    test(
        Mutation::AbsentForUnknown,
        ("catalog", "too_few_owners_cannot_say_that_there_is_nothing"),
        1,
        "one owner of three is believed that there is nothing",
    ),
    seeds(
        Mutation::UncertainIsFailed,
        ("objects", 1, 60, 20),
        22,
        "I9: a write that was answered as not done is visible",
    ),
    test(
        Mutation::FallbackInQuorum,
        ("catalog", "nobody_stands_in_for_the_owners_of_a_strict_bucket"),
        2,
        "a strict write is taken with one owner of three",
    ),
    seeds(
        Mutation::FallbackInProof,
        ("graves", 1, 60, 20),
        2,
        "I3: a partition was proven in full without an owner",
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
        "I3: a row is kept by a node that is no owner",
    ),
    test(
        Mutation::HintStruckEarly,
        ("repair", "a_hint_stays_until_its_owner_has_said_that_it_has_the_row"),
        2,
        "hints go while no request reaches their owner",
    ),
    seeds(
        Mutation::GuestForOneOnly,
        ("sloppy", 1, 60, 20),
        5,
        "I2: a hint is kept without its row",
    ),
    seeds(Mutation::PurgeByAge, ("graves", 1, 60, 20), 2, "I4: a deleted value is found again"),
    seeds(Mutation::ForgetFloors, ("graves", 1, 60, 20), 3, "I4: a deleted value is found again"),
    seeds(Mutation::IgnoreFloors, ("graves", 1, 60, 20), 2, "I4: a deleted value is found again"),
    test(
        Mutation::PurgeUnseen,
        ("repair", "an_old_disk_that_is_put_back_in_the_middle_of_a_round_brings_nothing_back"),
        4,
        "a deleted value is found again",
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
        "a write from below the fence is taken",
    ),
    seeds(Mutation::OlderWins, ("graves", 1, 60, 20), 1, "I2: an overwritten value is found"),
    seeds(
        Mutation::DropSiblings,
        ("sloppy", 1, 60, 20),
        3,
        "I2: a concurrent value is gone, and nobody saw it",
    ),
    seeds(
        Mutation::ReuseActors,
        ("sloppy", 1, 60, 20),
        5,
        "I2: a concurrent value is gone, and nobody saw it",
    ),
    test(
        Mutation::StampBelowSeen,
        ("catalog", "nodes_that_stamped_nothing_since_they_began_stamp_above_what_they_replace"),
        2,
        "a later write is stamped below an earlier one",
    ),
    test(
        Mutation::NotMintedAgain,
        (
            "catalog",
            "a_write_through_a_slow_clock_stands_above_those_that_were_acknowledged_before",
        ),
        2,
        "an acknowledged write is hidden by one before it",
    ),
    seeds(
        Mutation::LeafLeftBehind,
        ("graves", 1, 60, 20),
        1,
        "I3: a leaf is not the sum of its rows",
    ),
    seeds(
        Mutation::InlineUnchecked,
        ("set", 1, 60, 20),
        12,
        "I1: inline bytes do not match their head",
    ),
    seeds(
        Mutation::ChunksUnchecked,
        ("objects", 1, 60, 20),
        31,
        "I5: bytes are others than were written",
    ),
    test(
        Mutation::DamageIsAbsence,
        ("repair", "rotten_inline_bytes_are_found_and_mended_before_the_other_copies_are_needed"),
        3,
        "what rotted is not mended",
    ),
    seeds(
        Mutation::FreeUnasked,
        ("objects", 1, 60, 20),
        12,
        "I9: no copy of acknowledged bytes is left",
    ),
    seeds(
        Mutation::AskOldName,
        ("values", 13, 72, 60),
        1,
        "I8: no copy of the bytes of a version is left",
    ),
    test(
        Mutation::OrphansEarly,
        ("catalog", "the_bytes_of_a_body_that_comes_slowly_are_no_orphans"),
        4,
        "bytes of a write that was under way are gone",
    ),
    test(
        Mutation::CompleteAgain,
        ("catalog", "a_completion_that_is_ended_late_does_not_undo_what_was_written_since"),
        4,
        "an older object stands above a later one",
    ),
    seeds(
        Mutation::IgnoreEpochs,
        ("buckets", 1, 60, 20),
        3,
        "I3: an acknowledged object's bucket is gone",
    ),
    test(
        Mutation::PromiseNotStored,
        ("strong", "races::anti_entropy_breaks_no_promise"),
        1,
        "a value is taken in below a promise",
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
        "what was read is gone when one owner is away",
    ),
    seeds(
        Mutation::UnknownIsFailed,
        ("strong", 21, 80, 20),
        12,
        "I2: no order explains what clients were told",
    ),
    test(
        Mutation::ReplayIgnoresPromise,
        ("strong", "races::anti_entropy_breaks_no_promise"),
        1,
        "a value is taken in below a promise",
    ),
    test(
        Mutation::WipedVotes,
        ("strong", "races::a_node_that_was_emptied_does_not_vote_as_its_old_self"),
        1,
        "a node that forgot its votes makes a majority",
    ),
    test(
        Mutation::MismatchFromMinority,
        ("strong", "races::a_condition_is_not_missed_for_a_write_that_one_owner_has_alone"),
        1,
        "a condition failed on what is gone afterwards",
    ),
    test(
        Mutation::PlainOnStrong,
        ("strong", "rules::a_plain_write_is_refused_where_a_round_decided_what_stands"),
        1,
        "a plain write is taken by an owner that did not hear of the change",
    ),
    test(
        Mutation::HeadBeforeBytes,
        ("strong", "rules::no_head_is_written_before_its_bytes_are_at_a_majority"),
        1,
        "a gateway dies, and no other owner has the bytes",
    ),
    test(
        Mutation::NeverSettled,
        ("strong", "rules::a_round_settles_what_a_promise_kept_out"),
        1,
        "owners differ for ever",
    ),
    test(
        Mutation::FollowAnyClock,
        ("strong", "rules::a_clock_that_is_ahead_drags_no_other_along"),
        1,
        "a right clock stamps as the wrong one",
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
        "a member goes by a change whose maker was told nothing",
    ),
    test(
        Mutation::LockUnasked,
        ("versions", "no_interleaving_deletes_a_version_that_is_held"),
        1,
        "a version that is held is deleted",
    ),
    test(
        Mutation::BelieveOwnClock,
        ("lifecycle", "a_node_that_just_started_with_a_clock_ahead_judges_no_retention_to_be_over"),
        1,
        "a version is deleted before its time",
    ),
    test(
        Mutation::DateByStamps,
        ("lifecycle", "a_version_keeps_parts_that_came_through_a_node_whose_clock_had_been_ahead"),
        1,
        "the bytes of a version are freed",
    ),
    test(
        Mutation::LostDiskUnflagged,
        ("disks", "what_a_lost_disk_had_counts_as_missing_until_it_is_on_the_other_disks"),
        1,
        "what is lost does not count as missing",
    ),
    test(
        Mutation::LossUnrecorded,
        ("health", "removing_the_only_replica_while_it_is_down_is_reported_as_a_loss"),
        1,
        "I11: objects answer 404 and status has no DATA_LOST",
    ),
    test(
        Mutation::GarbageCounts,
        ("health", "fragments_that_no_object_refers_to_raise_no_alarm_and_delay_no_plan"),
        2,
        "I11: BYTES_MISSING is reported although every object is complete",
    ),
];

/// All bugs, each with what it does, who finds it, and the rule that is then reported as broken.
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

/// What one run with a bug came to.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// The bug was noticed: the first thing that did not hold.
    Caught(String),
    /// Nothing was noticed.
    Survived,
    /// The same thing, or another, does not hold without the bug.
    Unclean(String),
}

/// Runs one seed with a bug planted.
///
/// # Errors
/// If this binary has no planted bugs in it, or the run cannot be made.
pub fn run_with(
    mutation: Option<Mutation>,
    scenario: Scenario,
    seed: Seed,
    options: RunOptions,
) -> anyhow::Result<Report> {
    run_plan(mutation, scenario, (seed, &(scenario.draw)(seed, options.span)), options)
}

/// Runs a plan with a bug planted.
///
/// # Errors
/// As [`run_with`].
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

/// Whether a run notices a bug, and is clean without it. A run that cannot end properly has
/// noticed the bug too.
///
/// # Errors
/// If this binary has no planted bugs in it, or there is no such scenario.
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

/// The first thing that did not hold in a run, in one line.
fn noticed(ran: anyhow::Result<Report>) -> Option<String> {
    let what = match ran {
        Ok(report) => report.violations.into_iter().next()?,
        Err(error) => error.to_string(),
    };
    Some(what.lines().next().unwrap_or_default().to_owned())
}

/// The bug of that name.
///
/// # Errors
/// If there is none.
pub fn find(name: &str) -> anyhow::Result<Mutation> {
    let found = Mutation::ALL.iter().find(|mutation| mutation.name() == name);
    found.copied().with_context(|| format!("no mutation '{name}'; try: mutations --list"))
}

/// The scenario that an entry of the table names.
///
/// # Errors
/// If there is none.
pub fn scenario_of(name: &str) -> anyhow::Result<Scenario> {
    scenario::find(name).with_context(|| format!("no scenario '{name}'; try --list"))
}
