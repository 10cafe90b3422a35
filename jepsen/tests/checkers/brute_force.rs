//! A brute-force linearizability checker that serves as a test oracle. It tries every order of a
//! few operations, without pruning.

use quorate_jepsen::checker::register::Content;
use quorate_jepsen::checker::search::Operation;

/// Returns whether the definite operations and some subset of the indeterminate operations have a
/// valid order.
pub(crate) fn is_linearizable(operations: &[Operation]) -> bool {
    let indeterminate: Vec<usize> =
        (0..operations.len()).filter(|index| !operations[*index].is_certain()).collect();
    (0..1_usize << indeterminate.len()).any(|happened| {
        let left_out = |index: &usize| {
            let bit = indeterminate.iter().position(|indeterminate| indeterminate == index);
            bit.is_some_and(|bit| happened >> bit & 1 == 0)
        };
        let mut taking_part: Vec<usize> =
            (0..operations.len()).filter(|index| !left_out(index)).collect();
        some_order_explains(&mut taking_part, 0, operations)
    })
}

/// Generates all permutations by swapping and tests each complete permutation.
fn some_order_explains(order: &mut [usize], settled: usize, operations: &[Operation]) -> bool {
    if settled == order.len() {
        return respects_time(order, operations) && explains(order, operations);
    }
    for next in settled..order.len() {
        order.swap(settled, next);
        let found = some_order_explains(order, settled + 1, operations);
        order.swap(settled, next);
        if found {
            return true;
        }
    }
    false
}

fn respects_time(order: &[usize], operations: &[Operation]) -> bool {
    order.iter().enumerate().all(|(position, one)| {
        order[position + 1..].iter().all(|later| operations[*later].ends >= operations[*one].begins)
    })
}

fn explains(order: &[usize], operations: &[Operation]) -> bool {
    let mut content: Content = None;
    order.iter().all(|index| match operations[*index].action.apply(content) {
        Some(after) => {
            content = after;
            true
        }
        None => false,
    })
}
