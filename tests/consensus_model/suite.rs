//! The Paxos model's plans, and the plan that detects each planted fault.
//!
//! In plan names, "cut short" means that the coordinator may time out, and "short memory" means
//! that acceptors keep no history. "A key from before" was written before its bucket switched to
//! strong consistency.

use quorate_base::consensus::{Acceptor, Outcome};

use crate::plan::{
    ExpectedState, Mutation, Plan, blind, create, delete, put, read, renewal, swap, version,
};
use crate::world::Node;

/// Returns all quick plans. Each must pass when no fault is planted.
pub(crate) fn plans() -> Vec<Plan> {
    let mut plans = simple();
    plans.extend(retries());
    plans.extend(retries_with_interference());
    plans.extend(races());
    plans.extend(withdrawals());
    plans.extend(purged());
    plans.extend(rebuilt());
    plans.extend(versioned_and_legacy());
    plans.extend(offers());
    plans.extend(offers_with_failures());
    for plan in &mut plans {
        plan.sometimes = expected_states(plan.name);
    }
    plans
}

/// Returns the states that a plan must reach, so that it does not pass vacuously.
fn expected_states(name: &str) -> Vec<ExpectedState> {
    match name {
        "blind put, create" => vec![("the create fails", |_, world| {
            matches!(world.result(1), Some((Outcome::Mismatch(_), _)))
        })],
        "blind put tried again, swap" => vec![
            ("the put takes effect on its second attempt", |_, world| {
                world.result(0) == Some((&Outcome::Applied, 2))
            }),
            ("no replica stores the put, and it is reported as not applied", |_, world| {
                matches!(world.result(0), Some((Outcome::NotBegun, _)))
            }),
            (
                "the put is reported as applied after a swap replaced its first attempt",
                |_, world| {
                    world.result(0) == Some((&Outcome::Applied, 2))
                        && world.result(1) == Some((&Outcome::Applied, 1))
                },
            ),
        ],
        "create tried again, swap" => {
            vec![("the create loses and is reported as not applied", |_, world| {
                world.result(0) == Some((&Outcome::NotBegun, 2))
            })]
        }
        "create tried again, create on two nodes" => {
            vec![("the create loses and is reported as not applied", |_, world| {
                world.result(0) == Some((&Outcome::NotBegun, 2))
            })]
        }
        "withdrawn blind put, read" | "withdrawn offer, create" => {
            vec![("the write is withdrawn", |_, world| {
                world.result(0) == Some((&Outcome::NotBegun, 2))
            })]
        }
        "two versions" => vec![("both versions are applied", |_, world| {
            let applied = |op| world.result(op).is_some_and(|result| *result.0 == Outcome::Applied);
            applied(0) && applied(1)
        })],
        "purge, put, delete" => vec![("the tombstone is erased", |_, world| {
            let erased = |node: &Node| node.acceptor == Acceptor::default();
            world.result(1) == Some((&Outcome::Applied, 1)) && world.nodes.iter().all(erased)
        })],
        "blind put, offer tried again" => vec![
            ("the offer is applied", |_, world| world.result(1) == Some((&Outcome::Applied, 1))),
            ("both peers decline, so the offer has no effect", |_, world| {
                world.result(1) == Some((&Outcome::NotBegun, 1))
            }),
            ("the round after the offer finds the put", |_, world| {
                matches!(world.result(1), Some((Outcome::Mismatch(_), 2)))
            }),
        ],
        _ => vec![],
    }
}

/// Returns plans in which each operation makes one attempt.
fn simple() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        plan("one blind put", &[blind(1)]),
        plan("two blind puts", &[blind(1).at((1, 2)), blind(2)]),
        plan("two creates", &[create(1).at((1, 2)), create(2)]),
        plan(
            "two creates on two nodes",
            &[create(1).at((2, 2)).reaching(0b011), create(2).reaching(0b011)],
        ),
        plan("blind put, read", &[blind(1), read()]),
        plan("blind put, renewal", &[blind(1).at((1, 2)), renewal()]),
        plan("blind put, create", &[blind(1).at((1, 2)), create(2)]),
        plan("blind put, swap", &[blind(1).at((1, 2)), swap(1, 2)]),
        plan("put, then swap", &[put(1), swap(1, 2).after(0)]),
        Plan {
            replays: 1,
            time_max: 2,
            ..plan(
                "anti-entropy, blind put, create, read",
                &[
                    blind(1).reaching(0b001),
                    create(2).at((2, 2)).reaching(0b110),
                    read().reaching(0b011),
                ],
            )
        },
    ]
}

/// Returns plans with retried writes (R1 to R4).
fn retries() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        plan("blind put tried again, swap", &[blind(1).with_retry(), swap(1, 2)]),
        plan(
            "blind put tried again, swap, blind put",
            &[
                blind(1).with_retry(),
                swap(1, 2).reaching(0b011),
                blind(3).at((2, 2)).after(1).reaching(0b110),
            ],
        ),
        Plan {
            history_length: 0,
            ..plan(
                "blind put cut short, read, blind put, short memory",
                &[
                    blind(1).with_timeout().reaching(0b011),
                    read().reaching(0b011),
                    blind(2).at((2, 2)).after(1).reaching(0b011),
                ],
            )
        },
        Plan {
            replays: 1,
            ..plan(
                "blind put cut short, anti-entropy, read, blind put",
                &[
                    blind(1).with_timeout().reaching(0b101),
                    read().reaching(0b011),
                    blind(2).at((2, 2)).after(1).reaching(0b110),
                ],
            )
        },
        Plan {
            time_max: 2,
            ..plan(
                "blind put cut short, read, blind put",
                &[
                    blind(1).with_timeout(),
                    read().reaching(0b011),
                    blind(2).at((2, 2)).after(1).reaching(0b110),
                ],
            )
        },
    ]
}

/// Returns retry plans with creates, duplicated requests and short histories.
fn retries_with_interference() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        Plan {
            lineage: 1,
            ..plan("create tried again, swap, short lineage", &[create(1).with_retry(), swap(1, 2)])
        },
        Plan {
            duplicates: true,
            time_max: 2,
            ..plan(
                "blind put tried again, swap, duplicates",
                &[blind(1).with_retry(), swap(1, 2).reaching(0b011)],
            )
        },
        plan("create tried again, swap", &[create(1).with_retry(), swap(1, 2)]),
        plan(
            "create tried again, create on two nodes",
            &[create(1).with_retry(), create(3).at((2, 2)).reaching(0b110)],
        ),
        plan(
            "create cut short, blind put on one node",
            &[create(1).with_timeout(), blind(3).at((2, 2)).reaching(0b010)],
        ),
        Plan {
            history_length: 0,
            ..plan(
                "blind put tried again, swap, blind put, short memory",
                &[
                    blind(1).with_retry(),
                    swap(1, 2).reaching(0b011),
                    blind(3).at((2, 2)).after(1).reaching(0b110),
                ],
            )
        },
    ]
}

/// Returns plans in which a majority cannot tell whether a preempted write was chosen (R11 to R13).
fn races() -> Vec<Plan> {
    let plan = Plan::new;
    let (rival, loser) = (blind(2).at((2, 2)), put(1).with_timeout().reaching(0b011));
    let (watched, reader) = (blind(1).with_timeout(), read().without_round().reaching(0b101));
    vec![
        plan("race of put, blind put", &[loser.at((1, 2)), rival]),
        plan("race of blind put, put", &[rival.at((1, 2)), loser.at((1, 2))]),
        plan("race of put, create", &[loser, create(2).at((2, 2)).reaching(0b110)]),
        Plan {
            watched: true,
            ..plan(
                "race of watched put, swap, blind put",
                &[watched, swap(1, 3).reaching(0b110), rival.after(1).reaching(0b011)],
            )
        },
        Plan {
            watched: true,
            ..plan(
                "race of watched put, offer, blind put",
                &[
                    watched,
                    swap(1, 3).offered_by(3).reaching(0b101),
                    rival.after(1).reaching(0b011),
                ],
            )
        },
        Plan {
            watched: true,
            replays: 1,
            ..plan(
                "race of watched put, read, blind put, replay",
                &[watched.reaching(0b011), reader, rival.after(1).reaching(0b011)],
            )
        },
        Plan {
            watched: true,
            delayed: true,
            ..plan("race of watched put, blind put, delayed", &[watched, rival.reaching(0b011)])
        },
        plan("race of blind puts", &[watched.reaching(0b011), rival]),
        Plan {
            watched: true,
            ..plan("race of watched put, blind put", &[watched.reaching(0b011), rival])
        },
        Plan {
            watched: true,
            ..plan(
                "race of watched put, read, blind put",
                &[watched, reader, rival.after(1).reaching(0b011)],
            )
        },
    ]
}

/// Returns plans in which a bucket change interrupts a write (R14).
fn withdrawals() -> Vec<Plan> {
    let plan = Plan::new;
    let (write, later) = (blind(1).at((2, 2)).withdrawn(), blind(2).in_next_epoch());
    let reader = read().without_round().reaching(0b011);
    vec![
        plan("withdrawn blind put, read", &[write, read().in_next_epoch()]),
        plan("withdrawn blind put, swap", &[blind(1).withdrawn(), swap(1, 2).in_next_epoch()]),
        plan(
            "withdrawn blind put, read, blind put",
            &[write, reader, later.after(1).reaching(0b110)],
        ),
        plan(
            "withdrawn offer, create",
            &[create(1).offered_by(1).withdrawn(), create(2).in_next_epoch().reaching(0b110)],
        ),
        Plan { replays: 1, ..plan("withdrawn blind put, anti-entropy", &[write, reader]) },
    ]
}

/// Returns plans with purges (rule 11, R9).
fn purged() -> Vec<Plan> {
    let plan = Plan::new("purge, put, delete", &[blind(1), delete().at((2, 2))]);
    vec![Plan { watermark: Some(2), ..plan }]
}

/// Returns plans in which a node loses its disk (rule 9).
fn rebuilt() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        Plan {
            wiped: true,
            ..plan(
                "a wiped node, blind put, read",
                &[blind(1).reaching(0b011), read().reaching(0b101)],
            )
        },
        Plan {
            wiped: true,
            time_max: 4,
            ..plan(
                "a wiped node, create, put tried again",
                &[create(1).at((3, 3)).reaching(0b101), blind(2).at((2, 2)).with_retry()],
            )
        },
        Plan {
            wiped: true,
            ..plan(
                "a wiped node, put, blind put",
                &[put(1).at((3, 3)).reaching(0b101), blind(2).at((2, 2)).reaching(0b011)],
            )
        },
        Plan {
            wiped: true,
            wiped_after: Some(2),
            watermark: Some(2),
            ..plan(
                "put, read, delete, purge, a wiped node",
                &[blind(1), read().after(0).reaching(0b110), delete().at((2, 2)).after(1)],
            )
        },
    ]
}

/// Returns plans with versioned objects (R7), and with keys written before their bucket became
/// strong (rule 13).
fn versioned_and_legacy() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        Plan {
            versioned: true,
            ..plan(
                "two versions",
                &[version(1).at((1, 2)).reaching(0b011), version(2).at((1, 2)).reaching(0b101)],
            )
        },
        Plan {
            versioned: true,
            ..plan(
                "three versions",
                &[
                    version(1).reaching(0b011),
                    version(2).at((2, 2)).reaching(0b101),
                    version(3).at((2, 2)).reaching(0b110),
                ],
            )
        },
        Plan {
            legacy: true,
            ..plan("a key from before, blind put, read", &[put(1), blind(2).at((2, 2)), read()])
        },
        Plan {
            legacy: true,
            ..plan("a key from before, swap, create", &[put(1), swap(1, 2).at((2, 2)), create(3)])
        },
    ]
}

/// Returns plans in which offers compete with other writes (rule 15).
fn offers() -> Vec<Plan> {
    let plan = Plan::new;
    let (first, second) = (create(1).offered_by(1), create(2).at((2, 2)).offered_by(2));
    vec![
        plan("two offers", &[first.with_retry(), second]),
        plan("create, offer", &[create(1).at((1, 3)), second]),
        plan("blind put, offer tried again", &[blind(1), second.with_retry()]),
        plan("blind put tried again, offer", &[blind(1).with_retry(), swap(1, 2).offered_by(1)]),
        plan(
            "two offers of one node, blind put",
            &[
                first,
                swap(1, 2).at((3, 3)).offered_by(1).after(0),
                blind(3).at((2, 2)).reaching(0b110),
            ],
        ),
        Plan {
            versioned: true,
            ..plan(
                "two offered versions",
                &[version(1).offered_by(1), version(2).at((2, 2)).offered_by(2)],
            )
        },
        Plan {
            legacy: true,
            ..plan(
                "a key from before, two offers",
                &[put(1), swap(1, 2).offered_by(1), swap(7, 3).offered_by(3)],
            )
        },
    ]
}

/// Returns plans with offers and timeouts, anti-entropy, purges or a lost disk.
fn offers_with_failures() -> Vec<Plan> {
    let plan = Plan::new;
    let offer = create(2).at((2, 2)).offered_by(3);
    vec![
        plan(
            "offer cut short, offer",
            &[create(1).offered_by(1).with_timeout(), swap(1, 2).offered_by(2).reaching(0b110)],
        ),
        Plan {
            replays: 1,
            duplicates: true,
            ..plan("anti-entropy, blind put, offer, duplicates", &[blind(1), offer])
        },
        Plan { watermark: Some(2), ..plan("purge, delete, offer", &[delete(), offer.at((2, 3))]) },
        Plan {
            wiped: true,
            ..plan("a wiped peer, blind put, offer", &[blind(1).reaching(0b011), offer])
        },
        Plan {
            wiped: true,
            ..plan(
                "a wiped coordinator, blind put, offer",
                &[blind(1).reaching(0b011), offer.offered_by(1)],
            )
        },
    ]
}

/// Each planted fault and the name of the plan that detects it.
pub(crate) const MUTATIONS: &[(Mutation, &str)] = &[
    (Mutation::BallotComesTwice, "two blind puts"),
    (Mutation::PromiseGoesBack, "two creates"),
    (Mutation::AcceptIgnoresPromise, "two creates"),
    (Mutation::PromiseNotStored, "two creates on two nodes"),
    (Mutation::AcceptNotStored, "one blind put"),
    (Mutation::ReadShowsWhatIsNotStored, "blind put, read"),
    (Mutation::BuildsOnLeast, "put, then swap"),
    (Mutation::FastReadOfTheGreatest, "blind put, read"),
    (Mutation::OneIsEnough, "one blind put"),
    (Mutation::MismatchFromMinority, "blind put, create"),
    (Mutation::UnknownToldAsNotBegun, "blind put, swap"),
    (Mutation::ReplayIgnoresPromise, "anti-entropy, blind put, create, read"),
    (Mutation::BlindAgainAfterMajority, "blind put tried again, swap"),
    (Mutation::FullAgainRegardless, "blind put tried again, swap"),
    (Mutation::FullAgainUnlessInHighest, "blind put tried again, swap, blind put"),
    (Mutation::AdoptionOverlooked, "blind put tried again, swap, blind put"),
    (Mutation::DroppedTrailDenied, "blind put cut short, read, blind put, short memory"),
    (Mutation::PresentDenied, "blind put cut short, anti-entropy, read, blind put"),
    (Mutation::PastDenied, "blind put cut short, read, blind put"),
    (Mutation::ChangeTriedAgain, "create tried again, swap"),
    (Mutation::FloorRaisedAlone, "purge, put, delete"),
    (Mutation::ProofBeforeFence, "purge, put, delete"),
    (Mutation::PurgeWithoutProof, "purge, put, delete"),
    (Mutation::FenceForgotten, "purge, put, delete"),
    (Mutation::OldElectorateServed, "a wiped node, blind put, read"),
    (Mutation::RememberedWithoutVote, "a wiped node, create, put tried again"),
    (Mutation::WipedVotes, "a wiped node, blind put, read"),
    (Mutation::RebuiltByFence, "a wiped node, put, blind put"),
    (Mutation::RebuiltTooSoon, "a wiped node, blind put, read"),
    (Mutation::RebuiltFromOne, "a wiped node, blind put, read"),
    (Mutation::RebuiltWithoutFloor, "put, read, delete, purge, a wiped node"),
    (Mutation::FenceKeepsOutMerge, "put, read, delete, purge, a wiped node"),
    (Mutation::VersionBuiltOnMinority, "two versions"),
    (Mutation::EraOverlooked, "a key from before, blind put, read"),
    (Mutation::SilenceTakenForUnsent, "one blind put"),
    (Mutation::DeniedUnburied, "create tried again, swap"),
    (Mutation::BuriedByEarlier, "create tried again, swap"),
    (Mutation::BuriedByMinority, "create cut short, blind put on one node"),
    (Mutation::AdoptionRuledOutByOne, "blind put tried again, swap, blind put"),
    (Mutation::ChosenByOne, "create tried again, create on two nodes"),
    (Mutation::ForgottenAdoptionDenied, "blind put tried again, swap, blind put, short memory"),
    (Mutation::ForgottenEffectDenied, "create tried again, swap, short lineage"),
    (Mutation::BlindWriteOverlooked, "blind put tried again, swap, blind put"),
    (Mutation::OverwrittenByEarlier, "race of blind puts"),
    (Mutation::OverwrittenByChange, "race of put, create"),
    (Mutation::ObserverOverlooked, "race of watched put, read, blind put"),
    (Mutation::WithdrawnThroughLaterValue, "withdrawn blind put, read, blind put"),
    (Mutation::OfferWithoutPromise, "create, offer"),
    (Mutation::OfferIgnoresBase, "two offers"),
    (Mutation::OfferOverOlderValue, "two offered versions"),
    (Mutation::OfferStoredWithoutVote, "a wiped peer, blind put, offer"),
    (Mutation::OfferReleasedEarly, "blind put, offer tried again"),
];

/// Returns the longer plans, which run only in a large run.
pub(crate) fn larger_plans() -> Vec<Plan> {
    let plan = Plan::new;
    vec![
        plan(
            "two blind puts cut short, swap",
            &[blind(1).with_timeout().at((1, 2)), blind(2).with_timeout(), swap(1, 3)],
        ),
        plan(
            "blind put cut short, swap, blind put, read",
            &[blind(1).with_timeout(), swap(1, 2).at((1, 2)), blind(3).at((1, 2)), read()],
        ),
        Plan {
            replays: 2,
            ..plan(
                "blind put cut short, swap, anti-entropy",
                &[blind(1).with_timeout(), swap(1, 2)],
            )
        },
        Plan {
            watermark: Some(2),
            replays: 1,
            ..plan(
                "purge, put, delete, create, anti-entropy",
                &[blind(1), delete().at((2, 2)), create(2).at((2, 3))],
            )
        },
    ]
}
