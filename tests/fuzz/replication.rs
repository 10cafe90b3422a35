//! Fuzz targets for replication messages and stored replication state.

use bytes::Bytes;
use serde_bytes::ByteArray;

use super::quorum::level::Level;
use super::replica::hint::{HintKey, HintRow};
use super::replica::hooks::WritePurpose;
use super::replica::message::{
    BatchAction, BatchRow, HandoffRow, QuorumStatus, ReadDetail, ReplicaReply, ReplicaRequest,
    ScanRequest, ScanVisibility, SliceRequest, WireRowKey,
};
use super::replica::purge_watermarks::PurgeWatermarks;
use super::replica::row_format::{RowFlags, parse_sum_key, record_in, stored_value};
use super::replica::row_key::RowKey;
use super::replica::scan_codec::{ScanItem, SliceRows, Tombstone, decode_slices, encode_slices};
use super::replica::table::{Presence, TableId};
use super::replica::version::Version;
use super::replica::watermarks::Watermark;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_fuzz::{Target, messages, stored_values};

const TIME: HybridTime = HybridTime(1 << 56);

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn row() -> WireRowKey {
    WireRowKey { table: TableId::Objects, routing: bytes("routing"), sort: bytes("sort") }
}

fn handoff_row() -> HandoffRow {
    HandoffRow { row: row(), n: 3, record: bytes("record"), inline_length: 5 }
}

#[test]
fn replica_requests() {
    let scan = ScanRequest {
        indexed: false,
        table: TableId::Kv,
        slices: vec![SliceRequest {
            routing: bytes("r"),
            from: bytes("f"),
            limit: 1_000,
            accepts_runs: true,
        }],
        prefix: bytes("p"),
        delimiter: Some(bytes("/")),
        want: ReadDetail::Record,
        visibility: ScanVisibility::All,
    };
    let begun = TIME;
    let purposes = [
        WritePurpose::Client { begun },
        WritePurpose::Hinted { owner: node(2), begun },
        WritePurpose::Repair,
        WritePurpose::Exchange { floor: TIME },
    ];
    let mut requests = vec![
        ReplicaRequest::Take { layout: 1, rows: vec![handoff_row(), handoff_row()] },
        ReplicaRequest::Read { layout: 1, row: row(), want: ReadDetail::RecordAndBytes },
        ReplicaRequest::Batch {
            rows: vec![BatchRow { epoch: 1, row: row(), n: 3, record: Bytes::new() }],
            action: BatchAction::Read,
        },
        ReplicaRequest::HintStats,
        ReplicaRequest::Rescue { layout: 1, row: row() },
        ReplicaRequest::Scan { layout: 1, scan },
    ];
    requests.extend(purposes.map(|purpose| ReplicaRequest::Write {
        layout: 1,
        row: row(),
        n: 3,
        purpose,
        record: bytes("record"),
    }));
    messages("replica requests", &requests);
}

#[test]
fn replica_responses() {
    let state = QuorumStatus::Counted;
    let newer = Some(Box::new(Version::unminted()));
    messages(
        "replica responses",
        &[
            ReplicaReply::Written { newer, quorum_status: state, exact: false },
            ReplicaReply::Taken { durable: vec![true, false], pause_millis: 10 },
            ReplicaReply::Row { record: Some(bytes("record")) },
            ReplicaReply::Digest { digest: Some(ByteArray::new([7; 16])) },
            ReplicaReply::Rows,
            ReplicaReply::HintStats { owners: vec![(node(1), super::HintStats::default())] },
            ReplicaReply::StaleLayout { version: 2 },
            ReplicaReply::Damaged { reason: "rot".to_owned() },
        ],
    );
}

#[test]
fn scan_pages() {
    let slices = |record| {
        vec![
            SliceRows {
                items: vec![
                    ScanItem::Row {
                        sort: bytes("a"),
                        digest: [1; 16],
                        tombstone: Tombstone::Live,
                        record,
                    },
                    ScanItem::Prefix {
                        prefix: bytes("b/"),
                        witness: bytes("b/c"),
                        digest: [2; 16],
                    },
                ],
                next: Some(bytes("b0")),
            },
            SliceRows { items: Vec::new(), next: None },
        ]
    };
    let corpus = [Some(bytes("record")), None].map(|record| encode_slices(&slices(record)));
    Target::binary("scan pages", corpus.map(|bytes| bytes.to_vec())).run(
        |input| match decode_slices(Bytes::copy_from_slice(input), 2) {
            None => "rejected".to_owned(),
            Some(slices) => {
                let again = encode_slices(&slices);
                assert_eq!(decode_slices(again, 2), Some(slices));
                "accepted".to_owned()
            }
        },
    );
}

#[test]
fn keys_and_values_of_stored_rows() {
    let hint = HintKey { target: node(1), partition: Partition(3), row: row().key() };
    let sum = super::replica::row_format::sum_key(
        TableId::Kv,
        3,
        Partition(7),
        super::replica::row_format::TreeEntry::RowCounter(
            super::replica::row_format::RowCounter::Missing,
        ),
    );
    let flags = RowFlags { presence: Presence::Deleted, missing: false, n: 3 };
    let corpus =
        [hint.key(), sum, stored_value(flags, b"record"), row().key().stored(Partition(3))];
    Target::binary("keys of stored rows", corpus.map(|bytes| bytes.to_vec())).run(|input| {
        let all = Bytes::copy_from_slice(input);
        if let Some(name) = HintKey::parse(input) {
            assert_eq!(name.key(), all);
        }
        if let Some((table, n, partition, sum)) = parse_sum_key(input) {
            assert_eq!(super::replica::row_format::sum_key(table, n, partition, sum), all);
        }
        for table in TableId::ALL {
            let _too_short = RowKey::parse(table, &all);
        }
        if !input.is_empty() {
            let flags = RowFlags::of(input);
            let again = stored_value(flags, record_in(input));
            assert_eq!(RowFlags::of(&again), flags);
        }
        "x".repeat(input.len().min(40))
    });
}

#[test]
fn hints_and_purge_watermarks() {
    let hint = |bytes| HintRow { n: 3, since: TIME, bytes };
    stored_values("hints", &[hint(Some(1_000)), hint(None)]);
    let equal = PurgeWatermarks::from(HybridTime(7));
    let by_table = PurgeWatermarks { extents: HybridTime(5), ..equal };
    stored_values(
        "purge watermarks",
        &[Watermark::new(TIME, equal), Watermark::new(TIME, by_table), Watermark::default()],
    );
}

#[test]
fn levels() {
    let levels = [Level::Eventual, Level::All, Level::Numbers { r: 2, w: 3 }];
    let words = ["r=", "w=", ",", "quorum", "strict", "255", "256", "0"];
    Target::text("levels", levels.map(|level| level.to_string()), words).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        match text.parse::<Level>() {
            Ok(level) => {
                assert_eq!(level.to_string().parse::<Level>().unwrap(), level);
                for replicas in 1..=9 {
                    assert!(level.reads(replicas) >= 1 && level.writes(replicas) >= 1, "{level}");
                }
                "accepted".to_owned()
            }
            Err(error) => error.to_string(),
        }
    });
}
