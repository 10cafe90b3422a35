//! The object versioning checker. A version must exist until it is deleted by its ID, listings must
//! be ordered newest first, and a read must return the newest version.
//!
//! The checker verifies the final `versions` listings of each key and the reads between them. It
//! also verifies every read against the operations that were acknowledged before the read began. A
//! `write`, or a `delete` that creates a marker, returns the ID of the new version. An
//! indeterminate operation returns no ID, so each one can explain one unknown version.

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
    let (mut made, mut shown, mut reads, mut unread) = (0, 0, 0, 0);
    for (name, calls) in by_key(&calls, &FUNCTIONS) {
        let key = Key::of(name, &calls, from)?;
        made += key.made.len();
        unread += usize::from(key.lists.is_empty() && !key.made.is_empty());
        for list in &key.lists {
            shown += list.shown.len();
            key.check_list(list, &mut verdict);
        }
        reads += key.check_reads(&mut verdict);
    }
    if made == 0 {
        verdict.doubt("no version was acknowledged");
    }
    if unread > 0 {
        verdict.doubt(format!("written keys without a final listing: {unread}"));
    }
    verdict.figure("versions acknowledged", made);
    verdict.figure("versions listed", shown);
    verdict.figure("reads compared with listings", reads);
    Ok(verdict)
}

struct List<'a> {
    call: Call<'a>,
    /// The listed versions, newest first.
    shown: Vec<ListedVersion>,
}

/// The operations on one key.
struct Key<'a> {
    name: &'a str,
    /// The call that created each known version.
    made: BTreeMap<&'a str, Call<'a>>,
    /// Acknowledged writes that returned no version ID.
    nameless: Vec<Call<'a>>,
    /// Indeterminate calls, each of which may have created an unknown version.
    doubtful: Vec<Call<'a>>,
    /// The calls that may have deleted each version.
    deleted: BTreeMap<&'a str, Vec<Call<'a>>>,
    lists: Vec<List<'a>>,
    reads: Vec<Call<'a>>,
}

impl<'a> Key<'a> {
    fn of(name: &'a str, calls: &[Call<'a>], from: u64) -> anyhow::Result<Self> {
        let mut key = Self {
            name,
            made: BTreeMap::new(),
            nameless: Vec::new(),
            doubtful: Vec::new(),
            deleted: BTreeMap::new(),
            lists: Vec::new(),
            reads: Vec::new(),
        };
        for &call in calls.iter().filter(|call| call.may_be()) {
            let is_final = call.is_ok() && call.begins() >= from;
            let told = call.end.and_then(|end| end.version.as_deref());
            match (call.f(), told) {
                ("versions", _) if is_final => {
                    let shown = Vec::<ListedVersion>::deserialize(call.value())?;
                    key.lists.push(List { call, shown });
                }
                ("read", _) if call.is_ok() => key.reads.push(call),
                ("versions" | "read", _) => {}
                ("delete-version", _) => {
                    let version = call.begin.version.as_deref().unwrap_or_default();
                    key.deleted.entry(version).or_default().push(call);
                }
                _ if call.outcome() == Kind::Info => key.doubtful.push(call),
                (_, Some(version)) => {
                    key.made.insert(version, call);
                }
                ("write", None) => key.nameless.push(call),
                // The delete found no object, so it created no marker.
                (_, None) => {}
            }
        }
        Ok(key)
    }

    fn check_list(&self, list: &List<'a>, verdict: &mut Verdict) {
        let shown: BTreeSet<&str> = list.shown.iter().map(|one| one.id.as_str()).collect();
        let mut violate = |what: String, calls: &[Call<'_>]| {
            let calls = calls.iter().chain([&list.call]);
            verdict.violate(Violation::of(Some(self.name), what, calls));
        };
        for (version, maker) in &self.made {
            let deletions = self.deletions(version);
            let before = |one: &&Call<'_>| one.is_ok() && one.precedes(&list.call);
            let may_be = deletions.iter().any(|one| one.begins() < list.call.ends());
            if !shown.contains(version) && maker.precedes(&list.call) && !may_be {
                violate(format!("version {version} is missing but was never deleted"), &[*maker]);
            }
            if let Some(deletion) =
                deletions.iter().find(before).filter(|_| shown.contains(version))
            {
                let what = format!("version {version} is listed after it was deleted");
                violate(what, &[*maker, *deletion]);
            }
        }
        let strangers: Vec<&&str> =
            shown.iter().filter(|version| !self.made.contains_key(**version)).collect();
        let by_then = |call: &&Call<'_>| call.begins() < list.call.ends();
        let most = self.doubtful.iter().filter(by_then).count();
        if strangers.len() > most {
            let what = format!(
                "unknown versions {strangers:?} are listed, but indeterminate calls explain at \
                 most {most}"
            );
            violate(what, &self.doubtful);
        }
        if shown.len() < list.shown.len() {
            violate("a version is listed twice".to_owned(), &[]);
        }
        if list.shown.iter().enumerate().any(|(place, one)| one.latest != (place == 0)) {
            violate("the newest version is not the only version marked as current".to_owned(), &[]);
        }
        if let Some((newer, older)) = self.out_of_order(list) {
            let what = "a version is listed as newer than one that was written later".to_owned();
            violate(what, &[newer, older]);
        }
    }

    /// Finds a version that is listed as newer than a version whose write began after its own write
    /// completed. Returns both writes.
    fn out_of_order(&self, list: &List<'a>) -> Option<(Call<'a>, Call<'a>)> {
        let mut first: Option<Call<'a>> = None;
        for one in &list.shown {
            let Some(maker) = self.made.get(one.id.as_str()) else { continue };
            if let Some(newer) = first.filter(|newer| newer.precedes(maker)) {
                return Some((newer, *maker));
            }
            first = first.into_iter().chain([*maker]).min_by_key(Call::ends);
        }
        None
    }

    /// Checks one read in isolation. Returns a violation if the read returned a deleted version or
    /// missed an existing version.
    fn misread(&self, read: &Call<'a>) -> Option<Violation> {
        let end = read.end.filter(|end| end.error.is_none())?;
        let source = match end.version.as_deref() {
            Some(version) => {
                let mut deletions = self.deletions(version).iter();
                if let Some(deletion) = deletions.find(|one| one.is_ok() && one.precedes(read)) {
                    let what = format!("a read returned version {version} after it was deleted");
                    return Some(Violation::of(Some(self.name), what, [deletion, read]));
                }
                // A version from an unknown write cannot be ordered, so skip the check.
                Some(self.made.get(version)?)
            }
            None if end.value.is_null() => None,
            None => return None,
        };
        let missed = |version: &str, maker: &Call<'a>| {
            let may_be_gone =
                || self.deletions(version).iter().any(|one| one.begins() < read.ends());
            let is_newer = || match source {
                Some(source) => source.precedes(maker),
                None => maker.f() == "write" && !self.may_be_hidden(maker, read),
            };
            maker.precedes(read) && !may_be_gone() && is_newer()
        };
        let (version, maker) = self.made.iter().find(|(version, maker)| missed(version, maker))?;
        let what = format!("a read missed version {version}, which existed before the read began");
        Some(Violation::of(Some(self.name), what, [maker, read]))
    }

    fn deletions(&self, version: &str) -> &[Call<'a>] {
        self.deleted.get(version).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns whether `read` may have found a delete marker that is newer than the version written
    /// by `maker`.
    fn may_be_hidden(&self, maker: &Call<'a>, read: &Call<'a>) -> bool {
        let mut others = self.made.values().chain(&self.doubtful);
        others.any(|one| one.f() == "delete" && one.begins() < read.ends() && !one.precedes(maker))
    }

    /// Checks all reads. A read between two identical listings is also compared with them. Returns
    /// the number of reads compared.
    fn check_reads(&self, verdict: &mut Verdict) -> usize {
        for write in &self.nameless {
            let what = "a write was acknowledged without a version ID";
            verdict.violate(Violation::of(Some(self.name), what, [write]));
        }
        let mut compared = 0;
        for read in &self.reads {
            if let Some(violation) = self.misread(read) {
                verdict.violate(violation);
            }
            let before = self.lists.iter().rev().find(|list| list.call.precedes(read));
            let after = self.lists.iter().find(|list| read.precedes(&list.call));
            let (Some(before), Some(after)) = (before, after) else { continue };
            if before.shown != after.shown {
                continue;
            }
            compared += 1;
            let current = before.shown.first().filter(|one| !one.marker);
            let current = current.map(|one| one.id.as_str());
            let version = read.end.and_then(|end| end.version.as_deref());
            let maker = version.and_then(|version| self.made.get(version));
            if version != current {
                let what = format!(
                    "a read returned version {version:?}, but the current version is \
                         {current:?}"
                );
                let calls = [&before.call, read, &after.call];
                verdict.violate(Violation::of(Some(self.name), what, calls));
            } else if let Some(maker) = maker.filter(|maker| maker.begin.value != *read.value()) {
                let what =
                    "a read returned a body that differs from the body written for its version";
                verdict.violate(Violation::of(Some(self.name), what, [maker, read]));
            }
        }
        compared
    }
}
