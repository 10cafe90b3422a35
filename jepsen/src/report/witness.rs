//! SVG timelines of the calls that demonstrate a violation.

use super::chart::{WIDTH, svg};
use super::markup::{Escaped, shortened};
use crate::checker::Violation;
use crate::checker::call::{Call, calls};
use crate::history::Kind;

/// Maximum number of calls in a timeline.
const CALLS_MAX: usize = 16;

/// Maximum length of a call's label in characters.
const LABEL_CHARS_MAX: usize = 42;

const ROW: f64 = 44.0;
const LEFT: f64 = 6.0;

/// Draws one bar per call of a violation, from invocation to completion. The bar of an
/// indeterminate call extends to the right edge. Returns an empty string if the witness has no
/// valid calls.
#[must_use]
pub fn drawing(id: &str, violation: &Violation) -> String {
    let Ok(calls) = calls(&violation.witness) else { return String::new() };
    if calls.is_empty() {
        return String::new();
    }
    let lines: Vec<u64> = violation.witness.iter().map(|entry| entry.index).collect();
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    let step = (WIDTH - 2.0 * LEFT) / number(lines.len() + 1);
    let x = |line: u64| {
        let index = lines.iter().position(|other| *other == line);
        LEFT + step * number(index.unwrap_or(lines.len() + 1))
    };
    let mut out = String::new();
    let mut y = 0.0;
    for call in calls.iter().take(CALLS_MAX) {
        let from = x(call.begins());
        let width = (x(call.ends()) - from).max(2.0);
        let label = describe_call(call);
        let class = if call.ends() == u64::MAX { "unknown" } else { "served" };
        // Right-align labels that would start in the right half, so that they fit.
        let (anchor, at) = if from > WIDTH / 2.0 { (" end", WIDTH - LEFT) } else { ("", from) };
        out += &format!(
            "<text class=\"label{anchor}\" x=\"{at:.1}\" y=\"{:.1}\">{}</text><rect \
             class=\"{class}\" x=\"{from:.1}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"10\" \
             rx=\"3\"/>\n",
            y + 20.0,
            Escaped(&shortened(&label, LABEL_CHARS_MAX)),
            y + 27.0,
        );
        y += ROW;
    }
    let description = calls.iter().map(describe_call).collect::<Vec<_>>().join("; ");
    svg(id, ["The calls that demonstrate the violation, in history order", &description], &out, y)
}

fn describe_call(call: &Call<'_>) -> String {
    let value = call.value();
    let verb = match call.outcome() {
        Kind::Ok => "",
        Kind::Fail => " failed",
        Kind::Info | Kind::Invoke => " indeterminate",
    };
    format!("{} {}{verb} {value}", call.begin.process, call.f())
}
