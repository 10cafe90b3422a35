use quorate_jepsen::checker::suite::{Guarantee, Requirements, Workload, check, worst};
use quorate_jepsen::checker::{Finding, content};
use quorate_jepsen::history::parse;

use super::model::{self, Load, ModelConfig};
use crate::script::history;

#[test]
fn valid_histories_pass_all_checkers() {
    for (shape, workload, promise) in [
        (ModelConfig::atomic(Load::Cas), Workload::Register, Guarantee::Linearizable),
        (ModelConfig::majorities(Load::List), Workload::Register, Guarantee::Regular),
        (ModelConfig::sloppy(Load::Register), Workload::Register, Guarantee::Converging),
        (ModelConfig::sloppy(Load::Siblings), Workload::Siblings, Guarantee::Converging),
        (ModelConfig::sloppy(Load::Set), Workload::Set, Guarantee::Converging),
        (ModelConfig::atomic(Load::Set), Workload::Set, Guarantee::Linearizable),
        (ModelConfig::atomic(Load::Counter), Workload::Counter, Guarantee::Linearizable),
    ] {
        let shape = ModelConfig { unknown: 0, failing: 0, ..shape };
        let entries = model::history(&shape, 7);
        let text: String =
            entries.iter().map(|entry| serde_json::to_string(entry).unwrap() + "\n").collect();
        let entries = parse(&text).unwrap();

        let verdicts = check(&entries, &Requirements::usual(workload, promise)).unwrap();

        assert_eq!(worst(&verdicts), Finding::Holds, "{workload:?}: {verdicts:#?}");
    }
}

#[test]
fn overwritten_value_must_not_reappear_at_strong() {
    let text = "1 mpu-complete k 5\n1 info\n2 read k\n2 ok 5\n3 write k 6\n3 ok\n\
                2 read k\n2 ok 6\n2 read k\n2 ok 5";
    let finding = |promise| {
        let demands = Requirements::usual(Workload::Register, promise);
        let mut verdicts = check(&history(text), &demands).unwrap();
        verdicts.retain(|verdict| verdict.checker != "progress");
        worst(&verdicts)
    };

    assert_eq!(finding(Guarantee::Linearizable), Finding::Violated);
    assert_eq!(finding(Guarantee::Regular), Finding::Holds);
}

#[test]
fn workload_is_inferred_from_the_calls() {
    let of = |text: &str| Workload::of_history(&history(text));

    assert_eq!(of("1 read k\n1 ok 1 context=a\n1 write k 2 context=a\n1 ok"), Workload::Siblings);
    assert_eq!(of("1 read k\n1 ok 1 context=a\n1 cas k [1,2] context=a\n1 ok"), Workload::Register);
    assert_eq!(of("1 write k 1\n1 ok\n2 versions k\n2 ok []"), Workload::Versions);
}

#[test]
fn guarantee_is_inferred_from_the_weakest_level() {
    let promise = |text: &str| Guarantee::of_history(&history(text));

    assert_eq!(promise("1 read k mode=strong\n1 ok null"), Guarantee::Linearizable);
    assert_eq!(promise("1 read k mode=strict\n1 ok null"), Guarantee::Regular);
    assert_eq!(
        promise("1 read k mode=strict\n1 ok null\n1 read k mode=eventual\n1 ok null"),
        Guarantee::Converging
    );
    assert_eq!(promise("1 read k\n1 ok null"), Guarantee::Regular);
}

#[test]
fn corrupt_bodies_are_found_by_hash_length_or_client_error() {
    let write = "1 write k 1 bytes=9 sha=aa\n1 ok\n2 read k\n";
    let finding = |end: &str| content::check(&history(&format!("{write}{end}"))).unwrap().finding;

    assert_eq!(finding("2 ok 1 bytes=9 sha=aa"), Finding::Holds);
    assert_eq!(finding("2 ok 1 bytes=9 sha=ab"), Finding::Violated);
    assert_eq!(finding("2 ok 1 bytes=8 sha=aa"), Finding::Violated);
    assert_eq!(finding("2 ok null error=unrecognised"), Finding::Violated);
}

#[test]
fn empty_verdict_list_is_inconclusive() {
    assert_eq!(worst(&[]), Finding::Unknown);
}
