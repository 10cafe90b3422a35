//! The fuzz target for replicated rows. The crates that define rows include this file, so that the
//! harness does not depend on `quorate-cluster`.

use quorate_base::causality::{Actor, HybridTime, Stamp};
use quorate_base::codec::{decode_format, encode_format};
use quorate_base::types::NodeId;
use quorate_cluster::tables::{Record, Version};
use quorate_fuzz::{Target, check_stored};

/// Fuzzes a row type. Each decoded row is merged with the previous row in both orders. The merged
/// rows are passed to `inspect`, which exercises their accessors.
pub(super) fn rows<R: Record>(name: &'static str, corpus: Vec<Vec<u8>>, inspect: impl Fn(&R)) {
    let node = NodeId::from_bytes([1; 16]);
    let (actor, stamp) = (Actor { node, boot: 2, stint: 3 }, Stamp { time: HybridTime(7), node });
    let mut last: R = decode_format(&corpus[0]).unwrap();
    Target::binary(name, corpus).run(|bytes| {
        let row = match check_stored::<R>(bytes) {
            Ok(row) => row,
            Err(error) => return error,
        };
        inspect(&row);
        let _facts = (row.inline(), row.is_tombstone(), row.names_extents(), row.bucket_epoch());
        let merged = last.clone().merge(row.clone());
        let again = check_stored::<R>(&encode_format(&merged).unwrap());
        assert!(again.is_ok(), "a merged row must be storable");
        let other = row.clone().merge(last.clone());
        assert_eq!(merged.version().order(), other.version().order());
        inspect(&merged);
        let versioned = row
            .clone()
            .minted(Some(&last), &mut |current| Version::succeed(current, actor, stamp, 0));
        let rejected = versioned.refusal(Some(&last)).is_some();
        inspect(&versioned);
        last = row;
        format!("accepted {rejected}")
    });
}
