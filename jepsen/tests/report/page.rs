use quorate_jepsen::checker::Finding;
use quorate_jepsen::history::Entry;
use quorate_jepsen::report::page::page;
use quorate_jepsen::report::{chart, series};
use serde_json::json;

use super::{partition_history, report};
use crate::script;

/// Returns the values of an attribute in all tags that start with `element`.
fn attributes<'a>(markup: &'a str, element: &str, attribute: &str) -> Vec<&'a str> {
    let start = format!(" {attribute}=\"");
    markup
        .split(element)
        .skip(1)
        .map(|rest| &rest[..rest.find('>').unwrap()])
        .filter_map(|tag| {
            let value = &tag[tag.find(&start)? + start.len()..];
            Some(&value[..value.find('"').unwrap()])
        })
        .collect()
}

fn numbers(markup: &str, element: &str, attribute: &str) -> Vec<f64> {
    attributes(markup, element, attribute).iter().map(|text| text.parse().unwrap()).collect()
}

/// Returns whether all elements are properly nested and closed.
fn is_nested(markup: &str) -> bool {
    let mut open: Vec<&str> = Vec::new();
    for tag in markup.split('<').skip(1).map(|rest| &rest[..rest.find('>').unwrap()]) {
        let name = tag.trim_start_matches('/').split([' ', '\n', '/']).next().unwrap();
        match (tag.starts_with('/'), tag.ends_with('/')) {
            (true, _) if open.pop() != Some(name) => return false,
            (false, false) if !["meta", "!doctype"].contains(&name) => open.push(name),
            _ => {}
        }
    }
    open.is_empty()
}

#[test]
fn bars_are_as_high_as_the_shares_that_they_show() {
    let report = report("split", &partition_history());

    let svg = chart::availability(&report);

    // Node n1 serves write 1 and the read, and fails write 2. Node n2 gets write 3, and n3 gets
    // write 4.
    let served = numbers(&svg, "<rect class=\"served\"", "height");
    let refused = numbers(&svg, "<rect class=\"refused\"", "height");
    let unknown = numbers(&svg, "<rect class=\"unknown\"", "height");
    assert_eq!((served.len(), refused.len(), unknown.len()), (3, 1, 1));
    for whole in served.iter().chain(&refused).chain(&unknown) {
        assert!((whole - 46.0).abs() < 0.01, "{whole}");
    }
}

#[test]
fn a_step_is_shared_among_the_outcomes_of_its_calls() {
    let report = report(
        "mixed",
        &script::history(
            "1 read k node=1\n1 ok null\n2 read k node=1\n2 fail\n3 read k node=1\n3 info\n4 read k node=1\n4 ok null",
        ),
    );

    let svg = chart::availability(&report);

    let heights = ["served", "unknown", "refused"]
        .map(|class| numbers(&svg, &format!("<rect class=\"{class}\""), "height"));
    assert_eq!(heights, [vec![23.0], vec![11.5], vec![11.5]]);
    let tops = ["served", "unknown", "refused"]
        .map(|class| numbers(&svg, &format!("<rect class=\"{class}\""), "y")[0]);
    assert_eq!([tops[0] - tops[1], tops[1] - tops[2]], [11.5, 11.5]);
}

#[test]
fn fault_shading_covers_the_affected_times_and_nodes() {
    let report = report("split", &partition_history());

    let svg = chart::availability(&report);

    let lanes = numbers(&svg, "<rect class=\"lane\"", "x");
    let widths = numbers(&svg, "<rect class=\"lane\"", "width");
    let span = super::series_seconds(&report);
    let unit = (628.0 - 76.0) / span;
    // The history starts at 1 ms, and the network partition lasts from 1,003 to 1,716 ms.
    assert!((lanes[0] - (76.0 + 1.002 * unit)).abs() < 0.1, "{lanes:?}, {span}");
    assert!((widths[0] - 0.713 * unit).abs() < 0.3, "{widths:?}, {span}");
    // The first fault affects three nodes, and the second affects one.
    assert_eq!(numbers(&svg, "<rect class=\"shadow\"", "x").len(), 4);
}

#[test]
fn everything_is_drawn_within_the_drawing() {
    let report = report("split", &partition_history());

    for svg in [chart::availability(&report), chart::latency(&report)] {
        let view = attributes(&svg, "<svg", "viewBox")[0];
        let height: f64 = view.split(' ').next_back().unwrap().parse().unwrap();
        for (attribute, most) in
            [("x", 640.0), ("x1", 640.0), ("x2", 640.0), ("y", height), ("y1", height)]
        {
            for element in ["<rect", "<text", "<line"] {
                for at in numbers(&svg, element, attribute) {
                    assert!((0.0..=most).contains(&at), "{element} {attribute} {at}");
                }
            }
        }
        let right = numbers(&svg, "<rect", "x").into_iter().zip(numbers(&svg, "<rect", "width"));
        assert!(right.into_iter().all(|(x, width)| x + width <= 640.0));
        assert!(!svg.contains("NaN") && !svg.contains("inf"));
    }
}

#[test]
fn slower_calls_are_drawn_higher() {
    let report = report("split", &partition_history());

    let svg = chart::latency(&report);

    let path = attributes(&svg, "<path class=\"line p99\"", "d")[0];
    let heights: Vec<f64> = path
        .split(['M', 'L'])
        .skip(1)
        .map(|point| point.split([' ', 'h']).nth(1).unwrap().parse().unwrap())
        .collect();
    // The latencies are 1 ms, 10 ms and 200 ms. One decade is a third of the plot height of 220.
    assert_eq!(heights.len(), 3, "{path}");
    assert!((heights[0] - heights[1] - 220.0 / 3.0).abs() < 0.2, "{heights:?}");
    assert!((heights[1] - heights[2] - 220.0 / 3.0 * 20_f64.log10()).abs() < 0.2, "{heights:?}");
}

#[test]
fn page_shows_violations_with_their_witnesses() {
    let report = report("split", &partition_history());

    let page = page(&report);

    assert_eq!(report.finding(), Finding::Violated);
    assert!(is_nested(&page));
    assert!(page.contains("<title>VIOLATED: split</title>"));
    assert!(page.contains("a read returned write 1, although the later write 3 was acknowledged"));
    assert!(page.contains("NO EFFECT"));
    assert!(page.contains("n1: 0.0 % served; n2 n3: 50.0 % served"));
    // Each chart references its own title and description.
    for label in attributes(&page, "<svg", "aria-labelledby") {
        for id in label.split(' ') {
            assert_eq!(page.matches(&format!(" id=\"{id}\"")).count(), 1, "{id}");
        }
    }
    assert_eq!(attributes(&page, "<svg", "aria-labelledby").len(), 3);
}

#[test]
fn page_is_self_contained() {
    let page = page(&report("split", &partition_history()));

    for foreign in ["<script", "<link", "<img", "src=", "href=", "url(", "@import", "javascript:"] {
        assert!(!page.contains(foreign), "{foreign}");
    }
    let addresses: Vec<_> = page.match_indices("http").map(|(at, _)| &page[at..at + 10]).collect();
    assert!(addresses.iter().all(|address| ["http://www", "http-equiv"].contains(address)));
    assert!(page.contains("prefers-color-scheme: dark") && page.contains("width=device-width"));
}

#[test]
fn hostile_names_are_escaped_everywhere() {
    let hostile = "\"><script>alert(1)</script><x y='";
    let mut entries: Vec<Entry> = partition_history();
    for entry in &mut entries {
        entry.process = if entry.process == "nemesis" { "nemesis" } else { hostile }.to_owned();
        entry.process += if entry.process == "nemesis" { "" } else { &entry.f };
        entry.key = entry.key.is_some().then(|| hostile.to_owned());
        entry.error = entry.error.is_some().then(|| hostile.to_owned());
        if entry.process == "nemesis" {
            entry.f += hostile;
            entry.value[hostile] = json!([hostile]);
        }
    }

    let page = page(&report(hostile, &entries));

    assert!(page.matches("&lt;script&gt;alert(1)").count() > 10);
    assert!(!page.contains("<script") && !page.contains("<x "));
    assert!(is_nested(&page));
}

#[test]
fn empty_history_renders_as_inconclusive() {
    let only_a_fault = script::history(r#"nemesis kill {"phase":"begin"} node=1"#);
    for entries in [Vec::new(), only_a_fault] {
        let report = report("nothing", &entries);

        let page = page(&report);

        assert_eq!(report.finding(), Finding::Unknown);
        assert!(is_nested(&page));
        assert!(page.contains("? unknown") && !page.contains("NaN"));
        assert_eq!(report.series.steps(), 1);
    }
}

#[test]
fn a_long_history_has_longer_steps_and_none_of_its_calls_is_left_out() {
    let text: String = (0..900).map(|_| "+998 1 read k node=1\n1 ok null\n").collect();
    let report = report("long", &script::history(&text));

    let steps = &report.series.nodes[&1];
    let counted: usize = steps.iter().map(series::Counts::asked).sum();
    assert_eq!(counted, 900);
    assert!(steps.len() <= 181, "{}", steps.len());
    assert_eq!(report.series.step % 1_000_000_000, 0);
}
