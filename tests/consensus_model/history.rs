//! A linearizability checker for the history of one register.
//!
//! The search follows Wing and Gong ("Testing and Verifying Concurrent Objects", 1993), and is
//! cheap enough to run in every state of the model.

/// An operation on the register. The value 0 means that the key is absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RegisterOperation {
    Read,
    Write(u8),
    Swap { from: u8, to: u8 },
}

/// The result that the client observed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ObservedResult {
    /// The write took effect.
    Applied,
    /// A read or a failed condition observed this value.
    Saw(u8),
    /// The write may take effect now, later or never.
    Unknown,
    /// The operation has no effect.
    NoEffect,
}

/// One operation of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Event {
    pub(crate) operation: RegisterOperation,
    pub(crate) result: ObservedResult,
    /// A bit mask of the operations that completed before this one began.
    pub(crate) after: u16,
}

/// Returns whether some sequential order is consistent with all observed results.
pub(crate) fn is_linearizable(history: &[Event]) -> bool {
    let is_required =
        |event: &Event| matches!(event.result, ObservedResult::Applied | ObservedResult::Saw(_));
    let required = history.iter().enumerate().filter(|(_, event)| is_required(event));
    let required = required.fold(0, |mask, (index, _)| mask | 1 << index);
    find_order(history, required, 0, 0)
}

fn find_order(history: &[Event], required: u16, done: u16, register: u8) -> bool {
    if done & required == required {
        return true;
    }
    for (index, event) in history.iter().enumerate() {
        let free = done & (1 << index) == 0 && event.after & required & !done == 0;
        let next = if free { step(*event, register) } else { None };
        if next.is_some_and(|next| find_order(history, required, done | 1 << index, next)) {
            return true;
        }
    }
    false
}

/// Returns the register value after the event, or `None` if the event is impossible with the
/// current value.
fn step(event: Event, register: u8) -> Option<u8> {
    match (event.result, event.operation) {
        (ObservedResult::NoEffect, _) | (ObservedResult::Unknown, RegisterOperation::Read) => None,
        (ObservedResult::Saw(_), RegisterOperation::Swap { from, .. }) if register == from => None,
        (ObservedResult::Saw(saw), _) => (saw == register).then_some(register),
        (ObservedResult::Applied | ObservedResult::Unknown, RegisterOperation::Write(to)) => {
            Some(to)
        }
        (
            ObservedResult::Applied | ObservedResult::Unknown,
            RegisterOperation::Swap { from, to },
        ) => (register == from).then_some(to),
        (ObservedResult::Applied, RegisterOperation::Read) => None,
    }
}

#[cfg(test)]
mod tests {
    use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

    use super::{Event, ObservedResult, RegisterOperation, is_linearizable};

    const fn event(operation: RegisterOperation, result: ObservedResult, after: u16) -> Event {
        Event { operation, result, after }
    }

    #[test]
    fn value_reappearing_after_a_swap_is_not_linearizable() {
        let put = event(RegisterOperation::Write(1), ObservedResult::Unknown, 0);
        let swap = event(RegisterOperation::Swap { from: 1, to: 2 }, ObservedResult::Applied, 0);
        let read = |saw| event(RegisterOperation::Read, ObservedResult::Saw(saw), 0b10);

        assert!(is_linearizable(&[put, swap, read(2)]));
        assert!(!is_linearizable(&[put, swap, read(1)]), "the put would have taken effect twice");
    }

    #[test]
    fn failed_write_must_not_be_visible() {
        let put = event(RegisterOperation::Write(1), ObservedResult::NoEffect, 0);

        assert!(!is_linearizable(&[
            put,
            event(RegisterOperation::Read, ObservedResult::Saw(1), 1)
        ]));
        assert!(is_linearizable(&[put, event(RegisterOperation::Read, ObservedResult::Saw(0), 1)]));
    }

    /// Compares this checker with stateright's tester on every history of two clients with two
    /// operations each.
    #[test]
    fn agrees_with_stateright_on_every_small_history() {
        let mut verdict_counts = [0_u32; 2];
        let schedules = (0_u8..=255).filter(|schedule| schedule.count_ones() == 4);
        for (schedule, kinds) in schedules.flat_map(|s| (0..256).map(move |kinds| (s, kinds))) {
            let mut history = Vec::new();
            let mut tester = LinearizabilityTester::new(Register(0_u8));
            let (mut completed, mut steps) = (0, [0_usize; 2]);
            for turn in 0..8 {
                let client = usize::from(schedule >> turn & 1);
                let index = client * 2 + steps[client] / 2;
                let (op, ret, operation, result) = match kinds >> (index * 2) & 3 {
                    0 => write(1),
                    1 => write(2),
                    2 => saw(0),
                    _ => saw(1),
                };
                if steps[client].is_multiple_of(2) {
                    history.push((index, event(operation, result, completed)));
                    tester.on_invoke(client, op).unwrap();
                } else {
                    completed |= 1 << index;
                    // After the first violation, the tester only returns an error.
                    drop(tester.on_return(client, ret));
                }
                steps[client] += 1;
            }
            history.sort_by_key(|(index, _)| *index);
            let history: Vec<_> = history.into_iter().map(|(_, event)| event).collect();

            let own = is_linearizable(&history);

            assert_eq!(own, tester.is_consistent(), "{history:?}");
            verdict_counts[usize::from(own)] += 1;
        }
        assert!(verdict_counts.iter().all(|count| *count > 1_000), "{verdict_counts:?}");
    }

    type Kind = (RegisterOp<u8>, RegisterRet<u8>, RegisterOperation, ObservedResult);

    fn write(to: u8) -> Kind {
        (
            RegisterOp::Write(to),
            RegisterRet::WriteOk,
            RegisterOperation::Write(to),
            ObservedResult::Applied,
        )
    }

    fn saw(value: u8) -> Kind {
        (
            RegisterOp::Read,
            RegisterRet::ReadOk(value),
            RegisterOperation::Read,
            ObservedResult::Saw(value),
        )
    }
}
