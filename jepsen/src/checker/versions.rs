//! The object versioning checker. A version must exist until it is deleted by its ID, listings must
//! be ordered newest first, and a read must return the newest version.
//!
//! The checker verifies the final `versions` listings of each key and the reads between those
//! listings. It also verifies every read against the operations that were acknowledged before the
//! read began. A `write`, or a `delete` that creates a marker, returns the ID of the new version.
//! An indeterminate operation returns no ID, so each one can explain one unknown version.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::call::{Call, by_key, calls, final_reads_begin};
use super::{Verdict, Violation};
use crate::history::{Entry, Kind, ListedVersion};

const FUNCTIONS: [&str; 5] = ["write", "delete", "delete-version", "read", "versions"];

/// Checks that exactly the expected versions exist.
///
/// # Errors
/// Returns an error if the value of a listing is not an array of versions.
pub fn check(entries: &[Entry]) -> anyhow::Result<Verdict> {
    let mut verdict = Verdict::new("versions");
    let calls = calls(entries)?;
    let from = final_reads_begin(entries).unwrap_or(0);
    let (mut created, mut listed, mut reads, mut unread) = (0, 0, 0, 0);
    for (name, calls) in by_key(&calls, &FUNCTIONS) {
        let key = KeyHistory::of(name, &calls, from)?;
        created += key.created.len();
        unread += usize::from(key.lists.is_empty() && !key.created.is_empty());
        for list in &key.lists {
            listed += list.listed.len();
            key.check_list(list, &mut verdict);
        }
        reads += key.check_reads(&mut verdict);
    }
    if created == 0 {
        verdict.doubt("no version was acknowledged");
    }
    if unread > 0 {
        verdict.doubt(format!("written keys without a final listing: {unread}"));
    }
    verdict.figure("versions acknowledged", created);
    verdict.figure("versions listed", listed);
    verdict.figure("reads compared with listings", reads);
    Ok(verdict)
}

struct List<'a> {
    call: Call<'a>,
    /// The listed versions, newest first.
    listed: Vec<ListedVersion>,
}

/// The operations on one key.
struct KeyHistory<'a> {
    name: &'a str,
    /// The call that created each known version.
    created: BTreeMap<&'a str, Call<'a>>,
    /// Acknowledged writes that returned no version ID.
    without_id: Vec<Call<'a>>,
    /// Indeterminate calls, each of which may have created an unknown version.
    indeterminate: Vec<Call<'a>>,
    /// The calls that may have deleted each version.
    deleted: BTreeMap<&'a str, Vec<Call<'a>>>,
    lists: Vec<List<'a>>,
    reads: Vec<Call<'a>>,
}

impl<'a> KeyHistory<'a> {
    fn of(name: &'a str, calls: &[Call<'a>], from: u64) -> anyhow::Result<Self> {
        let mut key = Self {
            name,
            created: BTreeMap::new(),
            without_id: Vec::new(),
            indeterminate: Vec::new(),
            deleted: BTreeMap::new(),
            lists: Vec::new(),
            reads: Vec::new(),
        };
        for &call in calls.iter().filter(|call| call.may_be()) {
            let is_final = call.is_ok() && call.begins() >= from;
            let version_id = call.end.and_then(|end| end.version.as_deref());
            match (call.f(), version_id) {
                ("versions", _) if is_final => {
                    let listed = Vec::<ListedVersion>::deserialize(call.value())?;
                    key.lists.push(List { call, listed });
                }
                ("read", _) if call.is_ok() => key.reads.push(call),
                ("versions" | "read", _) => {}
                ("delete-version", _) => {
                    let version = call.begin.version.as_deref().unwrap_or_default();
                    key.deleted.entry(version).or_default().push(call);
                }
                _ if call.outcome() == Kind::Info => key.indeterminate.push(call),
                (_, Some(version)) => {
                    key.created.insert(version, call);
                }
                ("write", None) => key.without_id.push(call),
                // The delete found no object, so it created no marker.
                (_, None) => {}
            }
        }
        Ok(key)
    }

    fn check_list(&self, list: &List<'a>, verdict: &mut Verdict) {
        let listed: BTreeSet<&str> = list.listed.iter().map(|one| one.id.as_str()).collect();
        let mut violate = |message: String, calls: &[Call<'_>]| {
            let calls = calls.iter().chain([&list.call]);
            verdict.violate(Violation::of(Some(self.name), message, calls));
        };
        for (version, creator) in &self.created {
            let deletions = self.deletions(version);
            let before = |one: &&Call<'_>| one.is_ok() && one.precedes(&list.call);
            let may_be_deleted = deletions.iter().any(|one| one.begins() < list.call.ends());
            if !listed.contains(version) && creator.precedes(&list.call) && !may_be_deleted {
                violate(format!("version {version} is missing but was never deleted"), &[*creator]);
            }
            if let Some(deletion) =
                deletions.iter().find(before).filter(|_| listed.contains(version))
            {
                let message = format!("version {version} is listed after it was deleted");
                violate(message, &[*creator, *deletion]);
            }
        }
        let unknown: Vec<&&str> =
            listed.iter().filter(|version| !self.created.contains_key(**version)).collect();
        let by_then = |call: &&Call<'_>| call.begins() < list.call.ends();
        let most = self.indeterminate.iter().filter(by_then).count();
        if unknown.len() > most {
            let message = format!(
                "unknown versions {unknown:?} are listed, but indeterminate calls explain at \
                 most {most}"
            );
            violate(message, &self.indeterminate);
        }
        if listed.len() < list.listed.len() {
            violate("a version is listed twice".to_owned(), &[]);
        }
        if list.listed.iter().enumerate().any(|(index, one)| one.latest != (index == 0)) {
            violate("the newest version is not the only version marked as current".to_owned(), &[]);
        }
        if let Some((newer, older)) = self.out_of_order(list) {
            let message = "a version is listed as newer than one that was written later".to_owned();
            violate(message, &[newer, older]);
        }
    }

    /// Finds versions A and B such that A is listed as newer, although A's write completed before
    /// B's write began. Returns both writes.
    fn out_of_order(&self, list: &List<'a>) -> Option<(Call<'a>, Call<'a>)> {
        let mut first: Option<Call<'a>> = None;
        for one in &list.listed {
            let Some(creator) = self.created.get(one.id.as_str()) else { continue };
            if let Some(newer) = first.filter(|newer| newer.precedes(creator)) {
                return Some((newer, *creator));
            }
            first = first.into_iter().chain([*creator]).min_by_key(Call::ends);
        }
        None
    }

    /// Checks one read in isolation. Returns a violation if the read returned a deleted version or
    /// missed an existing version.
    fn check_read(&self, read: &Call<'a>) -> Option<Violation> {
        let end = read.end.filter(|end| end.error.is_none())?;
        let source = match end.version.as_deref() {
            Some(version) => {
                let mut deletions = self.deletions(version).iter();
                if let Some(deletion) = deletions.find(|one| one.is_ok() && one.precedes(read)) {
                    let message = format!("a read returned version {version} after it was deleted");
                    return Some(Violation::of(Some(self.name), message, [deletion, read]));
                }
                // A version from an unknown write cannot be ordered, so skip the check.
                Some(self.created.get(version)?)
            }
            None if end.value.is_null() => None,
            None => return None,
        };
        let missed = |version: &str, creator: &Call<'a>| {
            let may_be_gone =
                || self.deletions(version).iter().any(|one| one.begins() < read.ends());
            let is_newer = || match source {
                Some(source) => source.precedes(creator),
                None => creator.f() == "write" && !self.may_be_hidden(creator, read),
            };
            creator.precedes(read) && !may_be_gone() && is_newer()
        };
        let (version, creator) =
            self.created.iter().find(|(version, creator)| missed(version, creator))?;
        let message =
            format!("a read missed version {version}, which existed before the read began");
        Some(Violation::of(Some(self.name), message, [creator, read]))
    }

    fn deletions(&self, version: &str) -> &[Call<'a>] {
        self.deleted.get(version).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns whether `read` may have found a delete marker that is newer than the version written
    /// by `creator`.
    fn may_be_hidden(&self, creator: &Call<'a>, read: &Call<'a>) -> bool {
        let mut others = self.created.values().chain(&self.indeterminate);
        others
            .any(|one| one.f() == "delete" && one.begins() < read.ends() && !one.precedes(creator))
    }

    /// Checks all reads. A read between two identical listings is also compared with them. Returns
    /// the number of reads compared.
    fn check_reads(&self, verdict: &mut Verdict) -> usize {
        for write in &self.without_id {
            let message = "a write was acknowledged without a version ID";
            verdict.violate(Violation::of(Some(self.name), message, [write]));
        }
        let mut compared = 0;
        for read in &self.reads {
            if let Some(violation) = self.check_read(read) {
                verdict.violate(violation);
            }
            let before = self.lists.iter().rev().find(|list| list.call.precedes(read));
            let after = self.lists.iter().find(|list| read.precedes(&list.call));
            let (Some(before), Some(after)) = (before, after) else { continue };
            if before.listed != after.listed {
                continue;
            }
            compared += 1;
            let current = before.listed.first().filter(|one| !one.marker);
            let current = current.map(|one| one.id.as_str());
            let version = read.end.and_then(|end| end.version.as_deref());
            let creator = version.and_then(|version| self.created.get(version));
            if version != current {
                let message = format!(
                    "a read returned version {version:?}, but the current version is \
                         {current:?}"
                );
                let calls = [&before.call, read, &after.call];
                verdict.violate(Violation::of(Some(self.name), message, calls));
            } else if let Some(creator) =
                creator.filter(|creator| creator.begin.value != *read.value())
            {
                let message =
                    "a read returned a body that differs from the body written for its version";
                verdict.violate(Violation::of(Some(self.name), message, [creator, read]));
            }
        }
        compared
    }
}
