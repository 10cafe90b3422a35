use quorate_jepsen::checker::Finding;
use quorate_jepsen::checker::versions::check;

use crate::script::history;

const TWO: &str = "1 write k 1\n1 ok version=a\n1 write k 2\n1 ok version=b\n";

/// Builds a listing of these versions, newest first. An ID that starts with `-` is a delete marker.
fn listed(versions: &str) -> String {
    let one = |(place, id): (usize, &str)| {
        let marker = id.starts_with('-');
        format!(r#"{{"id":"{id}","latest":{},"marker":{marker}}}"#, place == 0)
    };
    let versions: Vec<String> = versions.split_whitespace().enumerate().map(one).collect();
    format!("7 versions k\n7 ok [{}]\n", versions.join(","))
}

fn finding(before: &str, versions: &str) -> Finding {
    check(&history(&format!("{before}{}", listed(versions)))).unwrap().finding
}

#[test]
fn every_acknowledged_version_is_listed_newest_first() {
    assert_eq!(finding(TWO, "b a"), Finding::Holds);
    assert_eq!(finding(TWO, "b"), Finding::Violated);
    assert_eq!(finding(TWO, "a b"), Finding::Violated);
    assert_eq!(finding(TWO, "b a a"), Finding::Violated);
}

#[test]
fn versions_that_were_written_at_once_are_listed_in_either_order() {
    let text = "1 write k 1\n2 write k 2\n1 ok version=a\n2 ok version=b\n";

    assert_eq!(finding(text, "a b"), Finding::Holds);
    assert_eq!(finding(text, "b a"), Finding::Holds);
}

#[test]
fn deleted_version_is_absent_unless_the_delete_is_indeterminate() {
    let delete = format!("{TWO}3 delete-version k version=b\n3 ");

    assert_eq!(finding(&format!("{delete}ok\n"), "a"), Finding::Holds);
    assert_eq!(finding(&format!("{delete}ok\n"), "b a"), Finding::Violated);
    assert_eq!(finding(&format!("{delete}info\n"), "a"), Finding::Holds);
    assert_eq!(finding(&format!("{delete}info\n"), "b a"), Finding::Holds);
    assert_eq!(finding(&format!("{delete}fail\n"), "a"), Finding::Violated);
}

#[test]
fn indeterminate_write_explains_one_unknown_version() {
    let text = format!("{TWO}3 write k 3\n3 info\n");

    assert_eq!(finding(&text, "b a"), Finding::Holds);
    assert_eq!(finding(&text, "x b a"), Finding::Holds);
    assert_eq!(finding(&text, "x y b a"), Finding::Violated);
    assert_eq!(finding(TWO, "x b a"), Finding::Violated);
}

#[test]
fn a_read_returns_the_newest_version_or_nothing_under_a_delete_marker() {
    let hidden = format!("{TWO}3 delete k\n3 ok version=-c\n");
    let finding = |before: &str, versions: &str, read: &str| {
        let list = listed(versions);
        let text = format!("{before}{list}4 read k\n4 ok {read}\n{list}");
        check(&history(&text)).unwrap().finding
    };

    assert_eq!(finding(TWO, "b a", "2 version=b"), Finding::Holds);
    assert_eq!(finding(TWO, "b a", "1 version=a"), Finding::Violated);
    assert_eq!(finding(TWO, "b a", "1 version=b"), Finding::Violated);
    assert_eq!(finding(TWO, "b a", "null"), Finding::Violated);
    assert_eq!(finding(&hidden, "-c b a", "null"), Finding::Holds);
    assert_eq!(finding(&hidden, "-c b a", "2 version=b"), Finding::Violated);
}

#[test]
fn no_read_sees_what_was_deleted_or_misses_what_was_written_before_it() {
    // Without a final listing, the result is at best inconclusive, but violations are still
    // detected.
    let finding = |text: &str| check(&history(&format!("{TWO}{text}"))).unwrap().finding;
    let (right, wrong) = (Finding::Unknown, Finding::Violated);

    assert_eq!(finding("4 read k\n4 ok 2 version=b"), right);
    assert_eq!(finding("4 read k\n4 ok 1 version=a"), wrong);
    assert_eq!(finding("4 read k\n4 ok null"), wrong);
    assert_eq!(finding("4 read k\n1 write k 3\n1 ok version=c\n4 ok 2 version=b"), right);
    assert_eq!(finding("9 write k 9\n9 info\n4 read k\n4 ok 9 version=x"), right);
    assert_eq!(finding("3 delete k\n3 info\n4 read k\n4 ok null"), right);
    for (ending, [old, new]) in [("info", [right, right]), ("ok", [right, wrong])] {
        let delete = format!("3 delete-version k version=b\n3 {ending}\n4 read k\n4 ok");
        assert_eq!(finding(&format!("{delete} 1 version=a")), old, "{ending}");
        assert_eq!(finding(&format!("{delete} 2 version=b")), new, "{ending}");
    }
}

#[test]
fn only_final_listings_are_checked_and_one_is_required() {
    let mark = "nemesis final-reads {\"phase\":\"begin\"}\n";
    let early = format!("{TWO}{}", listed("a"));

    assert_eq!(finding(&format!("{early}{mark}"), "b a"), Finding::Holds);
    assert_eq!(check(&history(&format!("{early}{mark}"))).unwrap().finding, Finding::Unknown);
    assert_eq!(check(&history("1 write k 1\n1 ok\n")).unwrap().finding, Finding::Violated);
}
