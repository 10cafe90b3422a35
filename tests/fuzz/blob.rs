//! Fuzz targets for extent messages and stored extent records.

use bytes::Bytes;

use super::availability::LocalState;

use super::extent::{ErasureCoding, ExtentRecord, ObjectName, Origin};
use super::extent_row::ExtentRow;
use super::fetch_queue::{FetchEntry, FetchReason, FetchRow};
use super::wire::{
    BlobReply, BlobRequest, DecodeRequest, FragmentClaim, FragmentHeader, PieceHeader,
};
use quorate_base::causality::HybridTime;
use quorate_base::codec::Crc32c;
use quorate_base::types::{ExtentId, NodeId};
use quorate_fuzz::{Target, messages, stored_values};

const EXTENT: ExtentId = ExtentId::from_bytes([9; 16]);
const NODE: NodeId = NodeId::from_bytes([8; 16]);

fn record() -> ExtentRecord {
    let object =
        ObjectName { routing: Bytes::from_static(b"routing"), sort: Bytes::from_static(b"sort") };
    ExtentRecord {
        length: 600_000,
        routing: vec![1; 18],
        n: 3,
        begun: HybridTime(1 << 56),
        origin: Some(Origin { writer: NodeId::from_bytes([1; 16]), object }),
        hinted_for: Some(NodeId::from_bytes([2; 16])),
        coded: None,
        fragment: 0,
    }
}

fn fragment() -> ExtentRecord {
    let coded =
        ErasureCoding { code: "2+1".parse().unwrap(), checksums: Bytes::from_static(b"checksum") };
    ExtentRecord { coded: Some(coded), fragment: 3, ..record() }
}

#[test]
fn requests_and_responses() {
    let (extent, routing) = (EXTENT, Bytes::from_static(b"routing"));
    let (checksums, record) = (vec![Crc32c(1), Crc32c(u32::MAX)], Bytes::from_static(b"record"));
    messages(
        "blob requests",
        &[
            BlobRequest::Put { extent },
            BlobRequest::Get { extent, first: 0, last: 255, room: 12, routing },
            BlobRequest::PutWhole { extent, checksums, record },
            BlobRequest::Holds { extent },
            BlobRequest::Probe { extents: vec![extent, extent] },
            BlobRequest::Which { extent, rival: Some(FragmentClaim { node: NODE, fragment: 2 }) },
            BlobRequest::Fragment { extent, stripes: (3, 5), credit: None },
            BlobRequest::Fragment { extent, stripes: (3, 9), credit: Some(5) },
            BlobRequest::Decode(DecodeRequest {
                extent,
                fragment: 1,
                first: 4,
                holders: vec![FragmentClaim { node: NODE, fragment: 2 }],
            }),
        ],
    );
    messages(
        "blob responses",
        &[
            BlobReply::Sealed,
            BlobReply::Full { reason: "full".to_owned() },
            BlobReply::NotHeld,
            BlobReply::Probed { states: vec![LocalState::Intact(2), LocalState::Absent] },
            BlobReply::Keeps { fragment: 4 },
        ],
    );
    messages("fragments", &[FragmentHeader { fragment: 1, checksums: vec![Crc32c(9)] }]);
}

#[test]
fn piece_headers() {
    let corpus = [
        PieceHeader::Chunk { number: 3, crc: Crc32c(77) },
        PieceHeader::Seal { chunks: 256 },
        PieceHeader::Missing,
    ];
    Target::binary("piece headers", corpus.map(|header| header.encode().to_vec())).run(|input| {
        match PieceHeader::decode(input) {
            None => "rejected".to_owned(),
            Some(header) => {
                assert_eq!(PieceHeader::decode(&header.encode()), Some(header));
                "accepted".to_owned()
            }
        }
    });
}

#[test]
fn stored_extents() {
    stored_values(
        "extent records",
        &[record(), fragment(), ExtentRecord { origin: None, ..record() }],
    );
    stored_values(
        "extent rows",
        &[ExtentRow::live(&record()), ExtentRow::live(&fragment()), ExtentRow::gone(5, 3, None)],
    );
    stored_values(
        "fetches",
        &[FetchReason::Missing, FetchReason::Damaged].map(|reason| FetchRow { reason }),
    );
    Target::binary("extent keys", [vec![0; 38]]).run(|input| match FetchEntry::parse(input) {
        None => "rejected".to_owned(),
        Some(wanted) => {
            assert_eq!(wanted.row.stored(wanted.partition), input);
            "accepted".to_owned()
        }
    });
}
