//! Admin API reports about one key: its write history, and the placement of its data.

use crate::admin_api::{
    BytesReport, ExtentInfo, ExtentReplica, HistoryQuery, HistoryReport, WriteInfo,
};
use quorate_base::causality::Stamp;
use quorate_base::types::{NodeId, name_of};
use quorate_blob::Share;
use quorate_catalog::{BodyPlacement, CurrentWrite, ExtentPlacement, LostWrite, ObjectHistory};

use super::control::AdminBackend;

/// Formats an HLC timestamp so that the text sorts chronologically.
pub(super) fn format_timestamp(timestamp: &Stamp) -> String {
    let (millis, count) = (timestamp.time.millis(), timestamp.time.0 & 0xffff);
    format!("{millis:014}.{count:05}@{}", timestamp.node.short())
}

impl AdminBackend {
    /// Converts `history` into its API form, with node names in place of node ids.
    pub(super) fn history_report(
        &self,
        query: HistoryQuery,
        history: ObjectHistory,
    ) -> HistoryReport {
        let names = self.node.names();
        let name = |node: NodeId| name_of(&names, node);
        let encrypted = history.current.as_ref().and_then(|write| write.encrypted.clone());
        HistoryReport {
            bucket: query.bucket,
            key: query.key,
            encrypted: encrypted.map(|key_source| key_source.to_string()),
            current: history.current.map(|write| current_write_info(write, &name)),
            lost: history.lost.into_iter().map(|write| lost_write_info(write, &name)).collect(),
            unheard: history.unheard.into_iter().map(name).collect(),
        }
    }
}

impl AdminBackend {
    /// Converts the placement of an object's replicas or fragments into its API form.
    pub(super) fn bytes_report(
        &self,
        query: HistoryQuery,
        placement: BodyPlacement,
    ) -> BytesReport {
        let names = self.node.names();
        let share = |(node, share): (NodeId, Share)| ExtentReplica {
            node: name_of(&names, node),
            has: match share {
                Share::Copy => "copy".to_owned(),
                Share::Fragment(number) => format!("fragment {number}"),
                Share::Nothing => "nothing".to_owned(),
                Share::Unknown(_) => "unknown".to_owned(),
            },
        };
        let extent = |ExtentPlacement { extent, owners: replicas }| ExtentInfo {
            id: extent.id.to_string(),
            bytes: extent.length,
            code: extent.code,
            owners: replicas.into_iter().map(share).collect(),
        };
        BytesReport {
            bucket: query.bucket,
            key: query.key,
            size: placement.size,
            copies: placement.copies,
            pack_offset: placement.pack_offset,
            extents_count: placement.extents_count,
            extents: placement.extents.into_iter().map(extent).collect(),
        }
    }
}

fn current_write_info(write: CurrentWrite, name: &dyn Fn(NodeId) -> String) -> WriteInfo {
    let entry = |(actor, count): (quorate_base::causality::Actor, u64)| {
        format!("{}.{}.{}:{count}", name(actor.node), actor.boot, actor.stint)
    };
    WriteInfo {
        stamp: format_timestamp(&write.stamp),
        unix_ms: write.stamp.time.millis(),
        node: name(write.stamp.node),
        size: write.object.as_ref().map(|(size, _)| *size),
        etag: write.object.map(|(_, etag)| etag),
        lost_to: None,
        vector: write.seen.iter().map(entry).collect(),
    }
}

fn lost_write_info(write: LostWrite, name: &dyn Fn(NodeId) -> String) -> WriteInfo {
    WriteInfo {
        stamp: format_timestamp(&write.stamp),
        unix_ms: write.stamp.time.millis(),
        node: name(write.stamp.node),
        size: write.size,
        etag: write.etag,
        lost_to: Some(format_timestamp(&write.lost_to)),
        vector: Vec::new(),
    }
}
