//! Planted bugs in membership, rebalancing, and the recovery and monitoring of nodes.

use super::{Bug, test};

pub(super) const BUGS: &[Bug] = &[
    test(
        (
            "believe-own-clock",
            "A node lets object locks expire by its own clock, without having checked any peer's \
             clock.",
        ),
        ("catalog", "cluster_time::node_without_confirmed_time_deletes_nothing"),
        "a value is deleted before it expires",
    ),
    test(
        ("out-by-one-voter", "A member is marked out as soon as one metadata voter agrees."),
        ("healing", "restarted_voters_start_their_timers_again"),
        "a member is marked out although most voters have just restarted",
    )
    .taking(2),
    test(
        (
            "out-during-outage",
            "Members are marked out during a zone outage or a network partition.",
        ),
        ("healing", "zone_outage_marks_no_member_out_even_when_it_ends_unevenly"),
        "a member is marked out while its zone is down",
    )
    .taking(2),
    test(
        (
            "outage-time-counts",
            "The duration of a zone outage counts toward the delay before a member is marked out.",
        ),
        ("healing", "zone_outage_marks_no_member_out_even_when_it_ends_unevenly"),
        "the last member to return from a zone outage is marked out",
    )
    .taking(2),
    test(
        (
            "out-without-spare",
            "A member is marked out although too few nodes remain for an erasure code.",
        ),
        ("healing", "member_stays_in_if_an_erasure_code_needs_it"),
        "the status does not report that a code needs the member",
    )
    .taking(2),
    test(
        (
            "out-without-sources",
            "A member is marked out although its partitions have too few replicas to copy from.",
        ),
        ("healing", "member_stays_in_if_it_holds_the_only_replica"),
        "a plan starts that cannot finish",
    )
    .taking(2),
    test(
        (
            "out-onto-full-disks",
            "A member is marked out although its data does not fit on the remaining disks.",
        ),
        ("healing", "member_stays_in_if_its_data_does_not_fit"),
        "a plan moves data onto a full disk",
    )
    .taking(2),
    test(
        ("out-over-operator", "An automatic plan replaces an operator's plan or staged changes."),
        ("healing", "member_stays_in_while_an_operator_changes_the_layout"),
        "an automatic plan discards staged changes",
    )
    .taking(2),
    test(
        ("out-in-maintenance", "A member is marked out during its maintenance period."),
        ("healing", "maintenance_defers_marking_out_until_it_expires"),
        "a member in maintenance is marked out",
    )
    .taking(2),
    test(
        ("out-before-upgrade", "A member is marked out before all members have been upgraded."),
        ("healing", "member_stays_in_until_all_members_are_upgraded"),
        "a layout is committed that an older member would reject",
    )
    .taking(2),
    test(
        (
            "out-is-forgotten",
            "A member that is marked out is not recorded as a former replica of its partitions.",
        ),
        ("healing", "dead_member_is_marked_out_and_returns_without_resurrecting_data"),
        "I4: purges no longer wait for a member that holds old rows",
    )
    .taking(2),
    test(
        (
            "rebuild-ignores-out",
            "A wiped replica counts again without the data of a previous replica that is marked \
             out.",
        ),
        ("healing", "wiped_replica_waits_for_the_out_member_that_shared_its_writes"),
        "I2: a wiped replica counts with only one intact source",
    )
    .taking(2),
    test(
        ("split-keeps-epoch", "A partition keeps its epoch although its bounds change."),
        ("members", "split_rules::every_partition_whose_bounds_change_gets_a_new_epoch"),
        "a node with an older layout would take a part for the whole",
    ),
    test(
        ("split-while-joining", "A partition is split while one of its replicas is joining."),
        ("members", "split_rules::bounds_stay_while_a_replica_is_joining"),
        "a split hides a joining replica",
    ),
    test(
        ("split-during-plan", "A partition is split while a plan is in progress."),
        ("members", "split_rules::bounds_stay_while_a_plan_is_in_progress"),
        "a layout and its target have different partitions",
    ),
    test(
        ("widen-at-once", "A range gets all of its missing replicas in one step."),
        ("members", "split_rules::range_gains_and_loses_one_replica_per_epoch"),
        "the majorities of consecutive epochs do not intersect",
    ),
    test(
        ("join-costs-majority", "A replica joins a partition that has only a bare majority."),
        ("healing", "widening::range_with_a_bare_majority_is_not_widened"),
        "a join has cost the majority",
    ),
    test(
        ("vote-ignores-leaver", "A wiped replica votes before it has read a leaving replica."),
        (
            "strong",
            "outages::voter_changes::wiped_replica_reads_the_leaving_replica_before_it_votes",
        ),
        "votes without the value of the leaving replica",
    ),
    test(
        ("voters-ignore-zones", "The metadata voters stay crowded in one zone."),
        ("healing", "voters::voters_survive_the_larger_zone_of_four_nodes"),
        "the voters lost their majority",
    ),
    test(
        ("time-from-system-clock", "A node dates writes by its system clock."),
        ("catalog", "cluster_time::retention_does_not_depend_on_the_clock_of_the_gateway"),
        "I17: a retention period is too short",
    ),
    test(
        ("boot-trusts-system-clock", "A starting node ignores its last known time."),
        ("catalog", "cluster_time::node_that_boots_alone_stores_no_wrong_date"),
        "an object has a wrong date",
    ),
];
