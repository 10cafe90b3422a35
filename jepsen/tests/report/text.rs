use quorate_jepsen::history::Entry;
use quorate_jepsen::report::text::{LINES_MAX, text};

use super::{partition_history, report};
use crate::script;

#[test]
fn text_report_matches_the_snapshot() {
    let rendered = text(&report("split.jsonl", &partition_history()));

    let expected = "\
VIOLATED: split.jsonl
2.9 s; calls: 5, processes: 5, nodes: 3; 3 served, 1 failed, 1 indeterminate
CHECKERS
  VIOLATED  regular register: keys 1, reads 1, stale reads 1, read inversions 0, acknowledged write…
            violations: 1; first on k: a read returned write 1, although the later write 3 was ackn…
  holds     content: bodies compared 1
  unknown   progress: requests after the faults 0, served 0
            inconclusive: nodes [1, 2, 3] served no request after the recovery period (total reques…
FAULTS: 2 (1 without effect)
   1    1.0 -   1.7 s halves all: took effect; n1 0.0 % served | n2 n3 50.0 % served; packets 7
   2    2.7 -   2.7 s pause n2: NO EFFECT; stopped 0
AVAILABILITY, 1 s per column; '.' means no requests
  faults      | --|
  n1   66.6 % |█▁█|
  n2  100.0 % |.█.|
  n3    0.0 % |.▁.|
LATENCY            served      p50      p95      p99      max
  read                  1   200 ms   200 ms   200 ms   200 ms
  write                 2   1.0 ms    10 ms    10 ms    10 ms
  p99  200 ms |▁▁▇|
ERRORS
        1 fail 503 (n1)
        1 info timeout (n3)
";
    assert_eq!(rendered, expected);
}

#[test]
fn large_report_is_short_and_has_no_control_characters() {
    let mut lines = String::new();
    for number in 0..400 {
        let node = number % 12;
        lines += &format!(
            "+2000 nemesis fault{number} {{\"phase\":\"begin\",\"links\":[[1,2],[2,1]]}}\n\
             {number} f{} k{number} {number} node={node}\n{number} fail error=e{}\n\
             x{number} read k{number} node={node}\nx{number} ok {number}\n",
            number % 30,
            "i".repeat(number % 50),
        );
    }
    let mut entries: Vec<Entry> = script::history(&lines);
    for entry in &mut entries {
        entry.error = entry.error.take().map(|error| format!("{error}\u{1b}[2J\n\u{7}"));
    }

    let rendered = text(&report("much\u{1b}]0;title", &entries));

    assert!(rendered.lines().count() < LINES_MAX, "{}:\n{rendered}", rendered.lines().count());
    assert!(rendered.lines().all(|line| line.chars().count() <= 100));
    assert!(rendered.chars().all(|character| character == '\n' || !character.is_control()));
}

#[test]
fn empty_history_is_reported_as_unknown() {
    let rendered = text(&report("empty", &[]));

    assert!(rendered.starts_with("unknown: empty\n0.0 s; calls: 0, processes: 0, nodes: 0"));
}
