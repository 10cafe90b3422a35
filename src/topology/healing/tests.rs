//! Tests of the self-healing decision and its timers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::catch_up::is_rebalancing;
use crate::review::reduced_redundancy;
use quorate_base::env::Monotonic;
use quorate_base::ring::{
    Capacity, Layout, Member, MemberChange, OutMember, Partition, PartitionCount, Reassignment,
    Rebalance,
};
use quorate_base::types::{ClusterId, Code, NodeId, Zone};

use super::decision::{Decision, Situation, decide};
use super::guards::{DiskUsage, Schemes};
use super::hold::Hold;
use super::timers::{HealingSettings, Timers, VoterView};

const MINUTE: Duration = Duration::from_secs(60);

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn nodes(numbers: &[u8]) -> BTreeSet<NodeId> {
    numbers.iter().copied().map(node).collect()
}

/// Returns a layout with one node for each letter of `zones`, numbered from 1.
fn cluster(zones: &str) -> Layout {
    let member = |(number, zone): (u8, char)| Member {
        node: node(number),
        zone: Zone::new(zone.to_string()),
        capacity: Capacity(10),
        tags: Vec::new(),
    };
    let (partitions, members) = (PartitionCount::new(64).unwrap(), (1..).zip(zones.chars()));
    Layout::first(ClusterId::from_bytes([9; 16]), partitions, members.map(member).collect())
        .unwrap()
}

fn with(layout: &Layout, change: impl FnOnce(&mut Rebalance)) -> Layout {
    let mut next = layout.successor();
    next.rebalance.nonce = 1;
    change(&mut next.rebalance);
    layout.succeeded(next).unwrap()
}

fn without_capacity(layout: &Layout, number: u8) -> Layout {
    let decision = Decision { mark_out: nodes(&[number]), ..Decision::default() };
    layout.next(decision.members(layout)).unwrap()
}

/// Returns the layout after the plan that marked a member out has finished.
fn with_out(layout: &Layout, number: u8) -> Layout {
    with(&without_capacity(layout, number), |rebalance| {
        rebalance.healing.out.insert(node(number), OutMember { capacity: Capacity(10), since: 0 });
        let former = Reassignment { leaving: nodes(&[number]), ..Reassignment::default() };
        rebalance.reassignments.insert(Partition(0), former);
    })
}

/// Returns a situation in which the timers of all live voters have expired.
fn situation<'a>(layout: &'a Layout, down: &[u8]) -> Situation<'a> {
    let down = nodes(down);
    let up = layout.members().iter().map(|it| it.node).filter(|it| !down.contains(it));
    let view = VoterView {
        down: down.clone(),
        until_out: down.iter().map(|it| (*it, Duration::ZERO)).collect(),
        until_in: up.clone().map(|it| (it, Duration::ZERO)).collect(),
    };
    let voters = layout.voters().nodes.into_iter().filter(|it| !down.contains(it));
    Situation {
        layout,
        settings: HealingSettings::default(),
        now: 1_000,
        rebuilding: BTreeSet::new(),
        views: voters.map(|it| (it, view.clone())).collect(),
        disks: up.map(|it| (it, DiskUsage { used: 100, free: 900, is_healthy: true })).collect(),
        schemes: Schemes { sources: sources(&[3]), replicas_max: 3, ..Schemes::default() },
        is_repair_paused: false,
        down,
    }
}

fn with_code(mut situation: Situation<'_>, code: Code) -> Situation<'_> {
    situation.schemes.sources.factors.insert(code.fragments());
    situation.schemes.codes.insert(code);
    situation
}

fn decision(situation: &Situation<'_>) -> Decision {
    decide(situation, &|members| {
        let target = situation.layout.next(members).unwrap();
        reduced_redundancy(situation.layout, &target).pop().map_or(Ok(target), Err)
    })
}

/// Returns the hold on node 1, and checks that the node changes exactly if there is none.
fn hold(situation: &Situation<'_>) -> Option<Hold> {
    let Decision { mark_out, take_in, mut holds } = decision(situation);
    assert_ne!((&mark_out | &take_in).contains(&node(1)), holds.contains_key(&node(1)));
    holds.remove(&node(1))
}

fn sources(factors: &[usize]) -> quorate_base::reconfiguration::SourceRule {
    let factors = factors.iter().copied().collect();
    quorate_base::reconfiguration::SourceRule { factors, ..<_>::default() }
}

#[test]
fn single_failure_is_healed_if_a_spare_node_exists() {
    for zones in ["aaaa", "abcd", "aabbcc", "aabb"] {
        assert_eq!(hold(&situation(&cluster(zones), &[1])), None, "{zones}");
    }
    assert_eq!(hold(&situation(&cluster("abc"), &[1])), Some(Hold::NoSpareNode(3)));
    assert!(matches!(hold(&situation(&cluster("abbcc"), &[1])), Some(Hold::Danger(_))));
}

#[test]
fn erasure_code_must_still_fit_but_need_not_survive_a_zone() {
    let code = "4+2".parse().unwrap();
    let hold = |zones| hold(&with_code(situation(&cluster(zones), &[1]), code));

    assert_eq!(hold("aabbcc"), Some(Hold::CodeTooWide(code)));
    assert_eq!(hold("aaabbcc"), None);
    assert_eq!(hold("aabbccc"), None);
}

#[test]
fn majority_of_voters_must_agree_and_none_may_reach_the_member() {
    let layout = cluster("aaaaa");
    let mut situation = situation(&layout, &[1]);
    let mut wait = |voter, time| {
        situation.views.get_mut(&node(voter)).unwrap().until_out.insert(node(1), time);
        hold(&situation)
    };

    assert_eq!(wait(2, MINUTE * 9), None);
    assert_eq!(wait(3, MINUTE * 4), Some(Hold::Waiting(MINUTE * 4)));
    assert_eq!(wait(3, Duration::ZERO), None);
    situation.views.insert(node(2), VoterView::default());
    assert_eq!(hold(&situation), Some(Hold::Reachable(node(2))));
    situation.views.remove(&node(3));
    assert_eq!(hold(&situation), Some(Hold::NoMajority));
}

#[test]
fn zone_outages_and_network_partitions_mark_no_member_out() {
    let large = "abcd".repeat(5);

    assert_eq!(
        hold(&situation(&cluster("aabbcc"), &[1, 2])),
        Some(Hold::ZoneOutage(Zone::new("a")))
    );
    assert_eq!(hold(&situation(&cluster("aaaaaaa"), &[1, 2])), Some(Hold::ManyDown(2)));
    assert_eq!(
        hold(&situation(&cluster(&large), &[1, 5, 9])),
        Some(Hold::ZoneOutage(Zone::new("a")))
    );
    assert_eq!(decision(&situation(&cluster(&large), &[1, 5])).mark_out, nodes(&[1, 5]));
}

#[test]
fn partitions_must_have_enough_replicas_to_copy_from() {
    let layout = cluster("aaaaa");
    let with_factor = |n| {
        let mut situation = situation(&layout, &[1]);
        situation.schemes.sources.factors.insert(n);
        hold(&situation)
    };
    let rebuilding = Situation { rebuilding: nodes(&[2]), ..situation(&layout, &[1]) };

    assert_eq!(with_factor(1), None);
    assert_eq!(with_factor(2), None);
    assert_eq!(hold(&rebuilding), Some(Hold::TooFewReplicas(3)));
}

#[test]
fn no_replication_factor_prevents_healing() {
    let layout = cluster("aaaa");
    for n in 1..=9 {
        let schemes =
            Schemes { sources: sources(&[3, n]), replicas_max: n, codes: BTreeSet::new() };
        assert_eq!(hold(&Situation { schemes, ..situation(&layout, &[1]) }), None, "n={n}");
    }
}

#[test]
fn no_disk_is_filled_beyond_the_limit() {
    let layout = cluster("aaaa");
    let with_usage = |used| {
        let mut situation = situation(&layout, &[1]);
        let disk = DiskUsage { used, free: 1_000 - used, is_healthy: true };
        situation.disks.values_mut().for_each(|it| *it = disk);
        hold(&situation)
    };
    let mut silent = situation(&layout, &[1]);
    silent.disks.remove(&node(3));

    // Each of the three remaining nodes grows by a third.
    assert_eq!(with_usage(550), None);
    assert!(matches!(with_usage(700), Some(Hold::DiskSpace(_))));
    assert_eq!(hold(&silent), Some(Hold::DiskSpace(node(3))));
}

#[test]
fn operators_take_precedence() {
    let layout = cluster("aaaaa");
    let hold_with =
        |change: &dyn Fn(&mut Rebalance)| hold(&situation(&with(&layout, change), &[1]));
    let maintenance = |until| BTreeMap::from([(node(1), until)]);
    let target = Box::new(without_capacity(&layout, 5));
    let base = || situation(&layout, &[1]);

    assert_eq!(hold_with(&|it| it.goal = Some(target.clone())), Some(Hold::OperatorPlan));
    assert_eq!(
        hold_with(&|it| it.staged.push(MemberChange::Remove(node(1)))),
        Some(Hold::StagedChanges)
    );
    assert_eq!(hold_with(&|it| it.is_doubling_staged = true), Some(Hold::StagedChanges));
    assert_eq!(
        hold_with(&|it| it.healing.maintenance = maintenance(61_000)),
        Some(Hold::Maintenance(MINUTE))
    );
    assert_eq!(hold_with(&|it| it.healing.maintenance = maintenance(1_000)), None);
    assert_eq!(hold(&Situation { is_repair_paused: true, ..base() }), Some(Hold::RepairPaused));
    let disabled = Situation { settings: HealingSettings::DISABLED, ..base() };
    assert_eq!(hold(&disabled), Some(Hold::Disabled("repair.out_after")));
}

#[test]
fn automatic_plan_is_replaced_only_if_it_involves_the_failed_member() {
    let layout = cluster("aaaaa");
    let hold_with = |target: Layout| {
        let running = with(&layout, |it| (it.goal, it.automatic) = (Some(Box::new(target)), true));
        hold(&situation(&running, &[1]))
    };

    assert_eq!(hold_with(layout.clone()), Some(Hold::AutomaticPlan));
    assert_eq!(hold_with(without_capacity(&layout, 5)), None);
}

#[test]
fn member_that_stays_out_blocks_neither_plans_nor_further_healing() {
    let layout = with_out(&cluster("aaaaa"), 5);

    assert!(!is_rebalancing(&layout));
    assert!(!layout.reassignment(Partition(0)).unwrap().is_over(), "purging must still wait");
    assert_eq!(hold(&situation(&layout, &[1, 5])), None);
}

#[test]
fn returned_member_is_taken_in_and_can_be_the_spare_node() {
    let layout = with_out(&cluster("aaaa"), 1);
    let rebuilding = Situation { rebuilding: nodes(&[1]), ..situation(&layout, &[]) };

    assert_eq!(hold(&rebuilding), Some(Hold::NotReady));
    let swap = decision(&situation(&layout, &[2]));
    assert_eq!((&swap.take_in, &swap.mark_out), (&nodes(&[1]), &nodes(&[2])));
    let capacities: Vec<u32> = swap.members(&layout).iter().map(|it| it.capacity.0).collect();
    assert_eq!(capacities, [10, 0, 10, 10]);
}

#[test]
fn timer_counts_only_observed_and_isolated_downtime() {
    let (layout, settings) = (cluster("aabbcc"), HealingSettings::default());
    let (mut timers, mut now) = (Timers::default(), Monotonic(Duration::ZERO));
    // Returns the seconds that count toward marking node 1 out.
    let mut observe = |seconds, down: &[u8]| {
        now = now + Duration::from_secs(seconds);
        timers.observe(now, &layout, &nodes(down));
        let left = timers.view(settings, &layout, nodes(down)).until_out.get(&node(1)).copied();
        left.map(|left| (settings.out_after - left).as_secs())
    };

    assert_eq!([observe(5, &[1]), observe(5, &[1])], [Some(0), Some(5)]);
    assert_eq!(observe(5, &[1, 2]), Some(5), "a zone outage pauses the timer");
    assert_eq!(observe(3_600, &[1]), Some(20), "a suspended process observes nothing");
    assert_eq!([observe(5, &[]), observe(5, &[1])], [None, Some(0)]);
}

/// Returns a layout in one zone, with one disk for each letter of `names`, numbered from 1.
fn servers(names: &str) -> Layout {
    let plain = cluster(&"z".repeat(names.len()));
    let members = plain.members().iter().cloned().zip(names.chars());
    plain.next(members.map(|(it, name)| it.with_server(&name.to_string())).collect()).unwrap()
}

#[test]
fn failed_disks_of_a_running_server_are_not_a_network_partition() {
    let layout = servers("abcabcabcabc");

    assert_eq!(decision(&situation(&layout, &[1, 4, 7])).mark_out, nodes(&[1, 4, 7]));
}

#[test]
fn stopped_server_is_marked_out_as_a_whole_and_only_with_a_spare_server() {
    assert_eq!(hold(&situation(&servers("abcabc"), &[1, 4])), Some(Hold::NoSpareServer));
    let layout = servers("abcdabcd");
    assert_eq!(hold(&situation(&layout, &[1, 2, 5, 6])), Some(Hold::ManyDown(4)));

    let mut stopped = situation(&layout, &[1, 5]);
    assert_eq!(decision(&stopped).mark_out, nodes(&[1, 5]));
    for view in stopped.views.values_mut() {
        view.until_out.insert(node(5), MINUTE);
    }
    assert_eq!(hold(&stopped), Some(Hold::Waiting(MINUTE)));
}

#[test]
fn timer_of_a_disk_restarts_when_its_server_returns() {
    let (layout, settings) = (servers("abcabc"), HealingSettings::default());
    let at = |seconds| Monotonic(Duration::from_secs(seconds));
    let counted = |timers: &Timers, down: &[u8]| {
        let left = timers.view(settings, &layout, nodes(down)).until_out[&node(1)];
        (settings.out_after - left).as_secs()
    };
    let mut timers = Timers::default();
    timers.observe(at(0), &layout, &nodes(&[1, 4]));
    timers.observe(at(10), &layout, &nodes(&[1, 4]));

    assert_eq!([counted(&timers, &[1, 4]), counted(&timers, &[1])], [10, 0]);
    timers.observe(at(11), &layout, &nodes(&[1]));
    assert_eq!(counted(&timers, &[1]), 1);
}

#[test]
fn losing_the_third_server_is_a_danger_but_naming_a_server_is_not() {
    assert_eq!(reduced_redundancy(&servers("aabbc"), &servers("aabb")).len(), 1);
    assert!(reduced_redundancy(&cluster("zzzz"), &servers("aaaa")).is_empty());
}
