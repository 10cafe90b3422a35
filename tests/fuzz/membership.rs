//! Fuzz targets for membership messages, the address book and the identity file.

use bytes::Bytes;

use super::address_book::PeerRecord;
use super::bootstrap::{MembershipReply, MembershipRequest};
use super::gossip::Liveness;
use super::identity::Identity;
use super::incarnations::{IncarnationRecord, LivenessMarker};
use super::layout_delta::LayoutDelta;
use super::rejoin::{FormerMember, MemberLookup};
use quorate_base::codec::decode_format;
use quorate_base::env::UnixMillis;
use quorate_base::ring::Layout;
use quorate_base::types::{ClusterId, DiskId, NodeId};
use quorate_fuzz::{Target, messages, outcome_of, stored_values};

const NODE: NodeId = NodeId::from_bytes([1; 16]);

#[test]
fn requests_and_responses() {
    let layout = Bytes::from(quorate_fuzz::fixture("format-1/layout.hex"));
    let base = decode_format::<Layout>(&layout).unwrap();
    let delta = LayoutDelta::between(&base, &base.succeeded(base.successor()).unwrap()).unwrap();
    let address = "10.0.0.1:9002".parse().unwrap();
    messages(
        "membership requests",
        &[
            MembershipRequest::Install { layout: layout.clone() },
            MembershipRequest::Fetch,
            MembershipRequest::InstallDelta { delta: delta.clone() },
            MembershipRequest::FetchAfter { base: delta.base },
            MembershipRequest::Propose { expected: 3, partitions: 64, patience_millis: 1 },
            MembershipRequest::Clock { about: NODE, commits: None },
            MembershipRequest::Locate { node: NODE },
            MembershipRequest::WhoWas { name: "n1".to_owned(), address },
            MembershipRequest::RebuildApproval { node: NodeId::from_bytes([1; 16]), boot: 3 },
        ],
    );
    let member = FormerMember {
        cluster: ClusterId::from_bytes([2; 16]),
        node: NODE,
        boot: 3,
        alive: 4,
        liveness: Liveness::Down,
    };
    let lookup = MemberLookup { member: Some(member), others: vec![address] };
    messages(
        "membership responses",
        &[
            MembershipReply::Proposed { layout: layout.clone() },
            MembershipReply::Layout { layout: Some(layout) },
            MembershipReply::Delta { delta },
            MembershipReply::Refused { reason: "why".to_owned() },
            MembershipReply::Clock {
                is_reset: true,
                commits: None,
                wall: UnixMillis(7),
                time: Some(UnixMillis(8)),
                remembered: Some(IncarnationRecord::default()),
            },
            MembershipReply::Was { recollection: lookup },
            MembershipReply::RebuildApproval { is_approved: true },
        ],
    );
}

#[test]
fn address_book_entries_and_identities() {
    let incarnations = IncarnationRecord { boot: 1, life: 2, alive: 3, before: 4 };
    let address = "[::1]:9002".parse().unwrap();
    let entry = PeerRecord {
        node: NODE,
        name: "n1".to_owned(),
        address,
        incarnations,
        supports_storage_features: true,
        revision: 1,
    };
    stored_values("address book entries", &[entry]);
    let identity = Identity {
        format: 1,
        cluster: Some(ClusterId::from_bytes([2; 16])),
        node: NODE,
        disk: DiskId::from_bytes([3; 16]),
        boot: 4,
        rebuilding: true,
        outdated: true,
    };
    let corpus = [serde_json::to_string(&identity).unwrap()];
    let words = ["{", "[", "\"", "null", "-1", "1e999", "4294967296", "\\u0000", ":", ","];
    Target::text("identities", corpus, words)
        .run(|input| outcome_of(serde_json::from_slice::<Identity>(input)));
}

#[test]
fn liveness_markers() {
    let corpus = ["1.00000000000000ff.77".to_owned()];
    let words = [".", "-1", "4294967296", "18446744073709551616", "f", "+"];
    Target::text("liveness markers", corpus, words).run(|input| {
        let Ok(text) = std::str::from_utf8(input) else { return "invalid UTF-8".to_owned() };
        match text.parse::<LivenessMarker>() {
            Ok(marker) => {
                assert_eq!(
                    marker.to_string().parse::<LivenessMarker>().unwrap().to_string(),
                    marker.to_string()
                );
                "accepted".to_owned()
            }
            Err(error) => error.to_string(),
        }
    });
}
