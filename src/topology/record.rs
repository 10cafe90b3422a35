//! The replicated row in which the metadata voters store the decided layout.

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use quorate_base::codec::{Format, FormatError, decode_format};
use quorate_base::ring::{Layout, LayoutVersion};
use quorate_cluster::tables::{Record, TableId, Version};

/// The most recently decided layout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutRow {
    #[serde(rename = "v")]
    version: Version,
    /// The layout version, which the next change compares before it replaces this row.
    #[serde(rename = "n")]
    number: u64,
    #[serde(rename = "l")]
    layout: ByteBuf,
}

impl LayoutRow {
    pub(super) fn new(version: LayoutVersion, layout: Vec<u8>) -> Self {
        let (number, layout) = (version.0, ByteBuf::from(layout));
        Self { version: Version::unminted(), number, layout }
    }

    pub(super) const fn number(&self) -> LayoutVersion {
        LayoutVersion(self.number)
    }

    pub(super) fn layout(&self) -> Result<Layout, FormatError> {
        decode_format(&self.layout)
    }
}

impl Format for LayoutRow {
    const NAME: &'static str = "decided layout";
    const NUMBER: u16 = 1;
}

impl Record for LayoutRow {
    const TABLE: TableId = TableId::Layouts;

    fn version(&self) -> &Version {
        &self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    /// Version 0 stands for an absent row. The first layout is never stored in this table.
    fn is_tombstone(&self) -> bool {
        self.number == 0
    }

    fn emptied(&self) -> Option<Self> {
        Some(Self { number: 0, layout: ByteBuf::new(), ..self.clone() })
    }
}
