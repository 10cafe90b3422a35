//! The key-value entries of the replicated bucket: their writes and their audit.

use std::collections::BTreeSet;

use anyhow::ensure;
use bytes::Bytes;
use http::{Method, StatusCode};
use serde_json::Value;

use quorate_network::client::HttpResponse;

use super::features::Feature;
use super::ledger::{Action, ENTRY_PREFIX, Write, data_of};
use super::model::{KeyModel, Version};
use super::{BUCKET, Run};
use crate::entropy::Seed;
use crate::faults::pick;
use crate::sites::{Client, Site};

const COUNTER: &str = "kv/counter";
const SET: &str = "kv/set";

pub(super) async fn send(client: &Client, write: &Write) -> anyhow::Result<HttpResponse> {
    let (method, body) = match write.action {
        Action::Put(lines) => (Method::PUT, data_of(write.id, lines)),
        Action::Add if write.key == COUNTER => (Method::POST, r#"{"increment":1}"#.to_owned()),
        Action::Add => (Method::POST, format!(r#"{{"add":["{}"]}}"#, write.id)),
        _ => (Method::DELETE, String::new()),
    };
    client.kv((method, &format!("{BUCKET}/{}", write.key)), &[], &body).await
}

/// Returns the data of a register, or the JSON value of a counter or a set.
pub(super) async fn read(site: &Site, key: &str) -> anyhow::Result<Option<Bytes>> {
    let response = site.client(0).kv((Method::GET, &format!("{BUCKET}/{key}")), &[], "").await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    ensure!(response.status == StatusCode::OK, "I8: cannot read {key}: {:?}", response.body);
    Ok(Some(match key {
        COUNTER | SET => {
            serde_json::from_slice::<Value>(&response.body)?["value"].to_string().into()
        }
        _ => response.body,
    }))
}

impl Run {
    pub(super) fn draw_entry_write(&self, seed: Seed) -> (Action, String) {
        let seed = seed.of("entry write");
        match self.features.has(Feature::Registers) {
            true => (
                pick(seed, &[Action::Put(2), Action::Put(2), Action::Delete]),
                format!("{ENTRY_PREFIX}{}", seed.of("key").between(0, 4)),
            ),
            false => (Action::Add, pick(seed, &[COUNTER, SET]).to_owned()),
        }
    }

    pub(super) fn entry_keys(&self) -> BTreeSet<String> {
        let ledger = self.ledger.borrow();
        ledger.writes.iter().filter(|it| it.is_entry()).map(|it| it.key.clone()).collect()
    }

    /// Judges the entries at the home, which serves all reads, and compares them with the backup.
    pub(super) async fn audit_entries(&self) -> anyhow::Result<()> {
        for key in &self.entry_keys() {
            let value = read(&self.home()?, key).await?;
            self.check_entry(key, value.as_deref())?;
            if self.features.has(Feature::Backup) && !self.has_lost_write(key) {
                let replica = read(self.backup(), key).await?;
                ensure!(
                    value == replica,
                    "I14: caught up, but {key} is {value:?} and its backup is {replica:?}"
                );
            }
            self.count("entries");
        }
        Ok(())
    }

    fn check_entry(&self, key: &str, value: Option<&[u8]>) -> anyhow::Result<()> {
        let ledger = &self.ledger.borrow();
        let ids = |is_counted: fn(&&Write) -> bool| -> BTreeSet<String> {
            ledger.of(key).filter(is_counted).map(|it| it.id.to_string()).collect()
        };
        let (certain, possible) = (ids(|it| it.is_acknowledged()), ids(|_| true));
        match key {
            COUNTER => {
                let (count, range) = (
                    serde_json::from_slice::<usize>(value.unwrap_or(b"0"))?,
                    certain.len()..=possible.len(),
                );
                ensure!(range.contains(&count), "I2: the counter is {count} instead of {range:?}");
            }
            SET => {
                let members: BTreeSet<String> = serde_json::from_slice(value.unwrap_or(b"[]"))?;
                ensure!(
                    certain.is_subset(&members) && members.is_subset(&possible),
                    "I2: the set is {members:?} after {certain:?} were added"
                );
            }
            _ => {
                let data = value.map(|value| ledger.identify(key, value)).transpose()?;
                let versions = &[Version { data, ..Version::default() }];
                KeyModel { ledger, features: &self.features, key, versions, now: self.now() }
                    .check_single_object()?;
            }
        }
        Ok(())
    }
}
