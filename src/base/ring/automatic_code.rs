//! The choice of an erasure code for `code = "auto"`.
//!
//! # Invariants
//! 1. The code survives as many node failures as the bucket's replicas would, and the loss of a zone
//!    or server wherever three replicas would. So does a majority of its metadata replicas.
//! 2. The code of a single server also survives the loss of one of three such servers, so that this
//!    growth forces no re-encoding.
//! 3. A code is not chosen if a small disk would limit its usable space.
//! 4. From five zones or servers on, the code also survives one of them together with any disk, unless
//!    unequal sizes make that cost parity or a fifth of the space. With fewer, it always costs much.

use super::fragments::FragmentPlacement;
use super::member::{Capacity, Member};
use super::roster::Roster;
use super::share::FairShares;
use crate::types::{Code, SortSmall};

/// The candidates, in order of preference.
const CODES: [(u8, u8); 8] = [(12, 4), (10, 4), (8, 4), (6, 3), (4, 2), (3, 2), (4, 4), (2, 2)];
/// The number of fragments of the widest candidate.
const FRAGMENTS_MAX: usize = 16;
/// The usable space at which a candidate is chosen, in percent of that of the best candidate.
const CHOSEN_PERCENT_MIN: u64 = 98;
/// The usable space at which stored objects keep their code, in percent of that of the chosen code.
const KEPT_PERCENT_MIN: u64 = 80;
/// The number of largest nodes whose extra capacity is ignored. Narrow codes use such nodes better,
/// so one large new disk would otherwise halve the number of parity fragments.
const OUTLIERS: usize = 2;
/// The number of failure domains from which invariant 4 applies.
const MARGIN_DOMAINS_MIN: usize = 5;

/// The properties of the members that the choice depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MemberSpace {
    /// Element `i` is the space for each of `i + 1` fragments, in 1/1024 of the unit of capacity.
    per_fragment: Vec<u64>,
    is_one_server: bool,
}

impl MemberSpace {
    /// Evaluates fair shares instead of actual loads, so that rounding never changes the code.
    pub(super) fn of(members: &[Member]) -> Self {
        let mut capacities: Vec<Capacity> =
            members.iter().map(|it| it.capacity).filter(|it| it.owns()).collect();
        capacities.sort_small();
        let cap = capacities.into_iter().nth_back(OUTLIERS).unwrap_or(Capacity(u32::MAX));
        let capped = |it: &Member| Member { capacity: it.capacity.min(cap), ..it.clone() };
        let roster = Roster::of(&members.iter().map(capped).collect::<Vec<_>>());
        let space = |width: usize| {
            let shares = FairShares::new(&roster, 1, width);
            let fits = roster.ranks().map(|it| f64::from(roster.capacity(it)) / shares.fair(it));
            (fits.fold(f64::INFINITY, f64::min) * 1_024.0).round() as u64
        };
        Self {
            per_fragment: (1..=roster.len().min(FRAGMENTS_MAX)).map(space).collect(),
            is_one_server: roster.servers().len() == 1,
        }
    }

    /// Returns the space for client data in `code` or as `replicas`, or zero with too few nodes.
    fn usable(&self, code: Option<Code>, replicas: usize) -> u64 {
        let (data, width) = code.map_or((1, replicas), |code| (code.data(), code.fragments()));
        self.per_fragment.get(width.saturating_sub(1)).map_or(0, |space| space * data as u64)
    }

    fn suits(&self, code: Code) -> bool {
        let nodes = self.per_fragment.len();
        match (code.data(), code.parity()) {
            (data, parity) if data > 2 * parity && self.is_one_server => false,
            // This code saves no space over 2+2, so it must not need every node for a write.
            (4, 4) => nodes > code.fragments(),
            _ => nodes >= code.fragments(),
        }
    }
}

impl FragmentPlacement {
    /// Returns the code for a bucket with replication factor `replicas`, or `None` for replication.
    #[must_use]
    pub fn automatic_code(&self, replicas: usize) -> Option<Code> {
        let codes = CODES.into_iter().filter_map(|(data, parity)| Code::new(data, parity));
        let codes = codes.filter(|code| {
            (2..=code.parity() + 1).contains(&replicas)
                && self.space.suits(*code)
                && self.is_zone_safe(*code)
                && self.keeps_majority(2 * code.parity() + 1)
        });
        let usable = |code: Code| self.space.usable(Some(code), replicas);
        let most = codes.clone().map(usable).max().unwrap_or(0);
        let is_affordable = |code: Code| usable(code) * 100 >= most * KEPT_PERCENT_MIN;
        let choose = |is_candidate: &dyn Fn(&Code) -> bool| {
            let mut codes = codes.clone().filter(is_candidate);
            let best = codes.clone().map(usable).fold(self.space.usable(None, replicas), u64::max);
            codes.find(|code| usable(*code) * 100 >= best * CHOSEN_PERCENT_MIN)
        };
        let plain = choose(&|_| true)?;
        let with_margin = choose(&|it| self.has_margin(*it) && it.parity() >= plain.parity());
        Some(with_margin.filter(|it| is_affordable(*it)).unwrap_or(plain))
    }

    /// Returns whether invariant 4 applies, and `code` meets it.
    fn has_margin(&self, code: Code) -> bool {
        self.domains >= MARGIN_DOMAINS_MIN && self.zone_load(code) < Some(code.parity())
    }

    /// Returns whether the automatic code is so much better than `stored` that a rewrite pays off.
    #[must_use]
    pub fn is_worth_reencoding(&self, stored: Code, replicas: usize) -> bool {
        let chosen = self.automatic_code(replicas);
        let usable = |code| self.space.usable(code, replicas);
        let is_safer = |it: Code| self.has_margin(it) && it.parity() >= stored.parity();
        stored.parity() < chosen.map_or(replicas.saturating_sub(1), Code::parity)
            || (chosen.is_some_and(is_safer) && !self.has_margin(stored))
            || usable(Some(stored)) * 100 < usable(chosen) * KEPT_PERCENT_MIN
    }
}
