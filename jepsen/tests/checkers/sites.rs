use std::time::Duration;

use quorate_jepsen::checker::sites::{check, check_agreement};
use quorate_jepsen::checker::{Finding, Verdict};

use crate::script::history;

const SITES: [&[usize]; 2] = [&[1, 2], &[3]];
const SKEW: Duration = Duration::from_millis(10);
const MARK: &str = "nemesis final-reads {\"phase\":\"begin\"}\n";

/// A write at the first site, which the second site deletes later.
const DELETED: &str = "1 write k 1 node=1\n1 ok\n+50 2 delete k node=3\n2 ok\n";

fn read(node: usize, value: &str) -> String {
    format!("9 read k node={node}\n9 ok {value}\n")
}

fn final_reads(one: &str, other: &str) -> String {
    format!("{MARK}{}{}", read(1, one), read(3, other))
}

fn verdict(parts: &[&str]) -> Verdict {
    check(&history(&parts.concat()), &SITES, SKEW).unwrap()
}

/// Returns the first violation, or an empty string if there is none.
fn violation(parts: &[&str]) -> String {
    verdict(parts).violations.first().map(|it| it.what.clone()).unwrap_or_default()
}

fn agreement(parts: &[&str]) -> Finding {
    check_agreement(&history(&parts.concat()), &SITES).unwrap().finding
}

#[test]
fn history_holds_only_if_the_sites_diverged_during_a_partition() {
    let (edge, stale, end) = ("nemesis halves\n", read(2, "1"), final_reads("null", "null"));

    assert_eq!(verdict(&[edge, DELETED, &stale, edge, &end]).finding, Finding::Holds);
    assert_eq!(verdict(&[edge, DELETED, edge, &end]).finding, Finding::Unknown);
    assert_eq!(verdict(&[edge, edge, DELETED, &stale, &end]).finding, Finding::Unknown);
    assert_eq!(verdict(&[]).finding, Finding::Unknown);
}

#[test]
fn revived_object_is_found() {
    let revived = "a deleted object was revived: a read returned write 1";

    assert_eq!(violation(&[DELETED, &final_reads("1", "1")]), revived);
    assert_eq!(violation(&[DELETED, &read(3, "1"), &final_reads("null", "null")]), revived);
}

#[test]
fn lost_write_is_found() {
    let written = format!("{DELETED}+50 1 write k 2 node=1\n1 ok\n");

    assert_eq!(violation(&[&written, &final_reads("2", "2")]), "");
    for stale in ["null", "1"] {
        assert!(violation(&[&written, &final_reads("2", stale)]).contains("a read returned"));
    }
    assert_eq!(
        violation(&["1 write k 1 node=1\n1 ok\n", &final_reads("null", "null")]),
        "write 1 was lost: a read returned nothing"
    );
}

#[test]
fn site_does_not_forget_a_write_that_it_returned() {
    let write = "1 write k 1 node=1\n1 info\n";

    assert_eq!(violation(&[write, &read(3, "null"), &read(3, "1"), &read(2, "null")]), "");
    assert!(violation(&[write, &read(3, "1"), &read(3, "null")]).contains("was lost"));
}

#[test]
fn skew_excuses_only_writes_of_different_sites() {
    let writes = |node| format!("1 write k 1 node=1\n1 ok\n2 write k 2 node={node}\n2 ok\n");

    assert_eq!(violation(&[&writes(3), &final_reads("1", "1")]), "");
    assert!(violation(&[&writes(2), &final_reads("1", "1")]).contains("write 2 was lost"));
}

#[test]
fn indeterminate_change_may_win_but_a_rejected_one_may_not() {
    let write = |outcome| format!("{DELETED}1 write k 2 node=1\n1 {outcome}\n");

    assert_eq!(violation(&[&write("info"), &final_reads("2", "2")]), "");
    assert_eq!(violation(&[&write("info"), &final_reads("null", "null")]), "");
    assert!(violation(&[&write("fail"), &final_reads("2", "2")]).contains("reported as failed"));
    assert!(violation(&[DELETED, &final_reads("7", "7")]).contains("never written"));
}

#[test]
fn final_reads_must_be_equal_and_cover_every_site() {
    assert_eq!(agreement(&[DELETED, &read(1, "1"), &final_reads("null", "null")]), Finding::Holds);
    assert_eq!(agreement(&[DELETED, &final_reads("1", "null")]), Finding::Violated);
    assert_eq!(agreement(&[&final_reads("1 version=a", "1 version=b")]), Finding::Violated);
    assert_eq!(agreement(&[DELETED, MARK, &read(1, "null"), &read(2, "null")]), Finding::Unknown);
    assert_eq!(agreement(&[]), Finding::Unknown);
}

#[test]
fn final_listings_must_be_equal() {
    let list = |node, ids| format!("9 versions k node={node}\n9 ok {ids}\n");

    assert_eq!(agreement(&[MARK, &list(1, "[2,1]"), &list(3, "[2,1]")]), Finding::Holds);
    assert_eq!(agreement(&[MARK, &list(1, "[2,1]"), &list(3, "[2]")]), Finding::Violated);
}
