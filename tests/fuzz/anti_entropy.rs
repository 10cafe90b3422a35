//! Fuzz targets for anti-entropy messages and stored verification records.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_bytes::{ByteArray, ByteBuf};

use super::diff::{RowDigest, RowPage};
use super::message::{
    DigestQuery, ExchangeReport, OperatorCommand, RepairOperation, RepairReply, RepairRequest,
    TreeId, TreeRoot,
};
use super::verification::{Verification, VerificationState};
use crate::tables::replica::message::QuorumStatus;
use crate::tables::replica::table::TableId;
use quorate_base::causality::HybridTime;
use quorate_base::ring::Partition;
use quorate_base::types::NodeId;
use quorate_fuzz::{Target, messages, stored_values};

const TIME: HybridTime = HybridTime(1 << 56);
const TREE: TreeId = TreeId { table: TableId::Objects, n: 3 };

fn node(number: u8) -> NodeId {
    NodeId::from_bytes([number; 16])
}

fn verification() -> Verification {
    let replicas: BTreeSet<NodeId> = (1..=3).map(node).collect();
    Verification { at: TIME, copies: replicas.clone(), owners: replicas, missing: 2 }
}

#[test]
fn requests() {
    let root = quorate_base::merkle::LeafSums::default().root();
    let operations = [
        RepairOperation::Compare { roots: vec![TreeRoot { tree: TREE, root }], exchange: TIME },
        RepairOperation::Leaves { tree: TREE },
        RepairOperation::Journal {
            tree: TREE,
            leaves: ByteBuf::from(vec![1; 128]),
            from: Bytes::new(),
        },
        RepairOperation::Sample {
            tree: TREE,
            leaves: ByteBuf::from(vec![1; 128]),
            keys: vec![Bytes::from_static(b"key")],
        },
        RepairOperation::Keys {
            tree: TREE,
            leaves: ByteBuf::from(vec![0xff; 128]),
            from: Bytes::new(),
        },
        RepairOperation::Records { tree: TREE, keys: vec![Bytes::from_static(b"key")] },
        RepairOperation::ErasePurged {
            tree: TREE,
            rows: vec![(Bytes::from_static(b"key"), ByteArray::new([1; 16]))],
        },
        RepairOperation::Finish { complete: true, exchange: TIME },
        RepairOperation::ExchangeWith { peer: node(2) },
        RepairOperation::RecordVerification { verification: verification() },
        RepairOperation::Fence { fence: TIME },
        RepairOperation::Purge { purge: TIME.into() },
        RepairOperation::Inventory,
        RepairOperation::Digests {
            cutoff: 1 << 30,
            queries: vec![DigestQuery { partition: Partition(3), epoch: 1, min_factor: 3 }],
        },
        RepairOperation::Control {
            command: OperatorCommand::Start { partition: Some(Partition(1)), since: TIME },
        },
    ];
    let requests = operations.map(|operation| RepairRequest {
        layout: 1,
        partition: Partition(3),
        watermark: TIME.into(),
        quorum_status: QuorumStatus::Rebuilding,
        operation,
    });
    messages("repair requests", &requests);
}

#[test]
fn responses() {
    let state = QuorumStatus::Counted;
    let report = ExchangeReport { complete: true, pulled: 3, ..ExchangeReport::default() };
    messages(
        "repair responses",
        &[
            RepairReply::Compared {
                watermark: TIME.into(),
                missing: 1,
                differing: vec![TREE],
                has_journal: true,
                is_settled: None,
                quorum_status: state,
            },
            RepairReply::Keys {
                next: Some(Bytes::from_static(b"next")),
                unflagged: true,
                purged: <_>::default(),
            },
            RepairReply::Records { rows: Vec::new(), examined: 3, corrupt: 1 },
            RepairReply::Pushed { durable: vec![true], pause_millis: 5 },
            RepairReply::ExchangeSummary { report },
            RepairReply::Fenced { oldest: Some(TIME) },
            RepairReply::StaleLayout { version: 3 },
            RepairReply::Digests { sums: vec![Some(ByteArray::new([1; 16])), None] },
            RepairReply::Sample { remainders: ByteBuf::from(vec![1; 18]) },
        ],
    );
}

#[test]
fn row_pages() {
    let row = |key: &'static [u8], missing| RowDigest {
        key: Bytes::from_static(key),
        digest: [3; 16],
        missing,
    };
    let page = RowPage { rows: vec![row(b"a", false), row(b"b", true)], next: None };
    Target::binary("row pages", [page.encode().to_vec()]).run(|input| {
        match RowPage::decode(Bytes::copy_from_slice(input), None) {
            None => "rejected".to_owned(),
            Some(page) => {
                assert!(page.rows.is_sorted_by(|a, b| a.key < b.key));
                let again = RowPage::decode(page.encode(), None).unwrap();
                assert_eq!(again.rows.len(), page.rows.len());
                page.rows.len().min(9).to_string()
            }
        }
    });
}

#[test]
fn verification_records() {
    stored_values(
        "verification records",
        &[VerificationState { last: verification(), full: Some(TIME) }],
    );
}
