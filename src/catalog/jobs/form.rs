//! The form of a row, under which the job index lists and counts the row. A form does not depend on
//! the layout or on the settings of storage classes, so their changes need no new index. This module
//! performs no I/O.

use crate::classes::encoding_policy::ExtentForm;
use crate::rows::{BodyLocation, StoredObject};
use quorate_base::types::{ByteCount, Code, Medium};
use quorate_blob::{CHUNK_BYTES, ExtentRef};
use quorate_registry::settings::StorageClass;

/// The disk space that a pack may take, in percent of what its code needs for full stripes. With
/// 4+2, a byte then costs at most 1.59.
const OVERHEAD_PERCENT_MAX: u64 = 106;
/// The length, in stripes, from which an erasure-coded body stays in its own extent.
const OWN_EXTENT_STRIPES: u64 = 4;
const CHUNK: u64 = CHUNK_BYTES as u64;

/// Returns the number of data bytes in one stripe.
pub fn stripe_bytes(code: Code) -> u64 {
    code.data() as u64 * CHUNK
}

/// Returns whether an extent of `length` bytes wastes little space on the parity of its last stripe.
/// Each parity chunk is as long as the first data chunk of its stripe.
pub fn is_efficient(code: Code, length: u64) -> bool {
    let stripe = stripe_bytes(code);
    let parity = (length / stripe * CHUNK + (length % stripe).min(CHUNK)) * code.parity() as u64;
    (length + parity) * code.data() as u64 * 100
        <= length * code.fragments() as u64 * OVERHEAD_PERCENT_MAX
}

fn is_padded(extent: &ExtentRef) -> bool {
    extent.code.is_some_and(|code| {
        extent.length < OWN_EXTENT_STRIPES * stripe_bytes(code)
            && !is_efficient(code, extent.length)
    })
}

/// The contents of a row. The position of each variant is stored, so only append to the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowKind {
    /// An object whose body is stored with its record.
    Inline,
    /// An object with one extent on the replicas of its record.
    Attached,
    /// A body that is replicated in every class until it is packed.
    Small,
    /// A short erasure-coded body that wastes space on the parity of its last stripe.
    Padded,
    /// Any other body in extents of its own. A manifest stands for the extents that it lists.
    Extents,
    /// An object in a pack.
    Packed,
    /// A manifest whose extents may differ from the manifest's own form.
    MixedManifest,
    /// A part of an upload. Its storage class is stored only in the upload's record.
    Part,
    /// An upload that is neither completed nor aborted.
    OpenUpload,
    /// An entry of the key-value API.
    Value,
    /// A row that cannot be decoded.
    Corrupt,
    /// The bytes that compression saves, which the total of a version's other form omits.
    Saved,
    /// An empty multipart object. Version 0.2.3 did not count these, so they need a total of their
    /// own: deleting an uncounted one must not lower the total of other objects.
    Empty,
}

impl RowKind {
    const ALL: [Self; 13] = [
        Self::Inline,
        Self::Attached,
        Self::Small,
        Self::Padded,
        Self::Extents,
        Self::Packed,
        Self::MixedManifest,
        Self::Part,
        Self::OpenUpload,
        Self::Value,
        Self::Corrupt,
        Self::Saved,
        Self::Empty,
    ];

    /// Returns whether a total of this kind counts object versions.
    pub(crate) fn is_version(self) -> bool {
        self <= Self::Packed || self == Self::Empty
    }
}

/// The properties of a row that decide which jobs need it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RowForm {
    /// The kind of the row.
    pub kind: RowKind,
    /// The storage class.
    pub class: StorageClass,
    /// The form of the body's extents.
    pub extent: ExtentForm,
}

impl RowForm {
    /// The length of an encoded form.
    pub(super) const BYTES: usize = 6;

    pub(super) const fn bare(kind: RowKind) -> Self {
        Self { kind, class: StorageClass::Standard, extent: ExtentForm::NONE }
    }

    /// Returns the form of each of `extents`, regardless of its length.
    pub(super) fn of_extents(
        kind: RowKind,
        class: StorageClass,
        extents: &[ExtentRef],
    ) -> Vec<Self> {
        let form = |extent| Self { kind, class, extent: ExtentForm::in_body(extent, usize::MAX) };
        let mut forms: Vec<Self> = extents.iter().map(form).collect();
        forms.dedup();
        forms
    }

    /// Returns the forms of a body. `small_max` is the size up to which bodies are replicated in
    /// every class.
    pub(crate) fn of_object(object: &StoredObject, small_max: ByteCount) -> Vec<Self> {
        let class = object.class;
        match &object.body {
            BodyLocation::Inline { .. } => vec![Self { class, ..Self::bare(RowKind::Inline) }],
            BodyLocation::Attached(_) => vec![Self { class, ..Self::bare(RowKind::Attached) }],
            BodyLocation::Packed(body) => Self::of_extents(RowKind::Packed, class, &[body.pack]),
            BodyLocation::Manifest(list) => Self::of_extents(RowKind::Extents, class, list),
            BodyLocation::Extents(extents) => match &extents[..] {
                [] => vec![Self { class, ..Self::bare(RowKind::Empty) }],
                [only] if object.has_small_body(small_max) => {
                    let extent = ExtentForm::small(only);
                    vec![Self { kind: RowKind::Small, class, extent }]
                }
                [only] if only.code.is_none() => {
                    vec![Self { kind: RowKind::Extents, class, extent: ExtentForm::of(only) }]
                }
                [only] if is_padded(only) => Self::of_extents(RowKind::Padded, class, extents),
                _ => Self::of_extents(RowKind::Extents, class, extents),
            },
        }
    }

    /// Returns whether a body of this form takes less space in a pack with `code`.
    pub fn is_packable(self, code: Code) -> bool {
        match self.kind {
            RowKind::Attached | RowKind::Small => true,
            RowKind::Padded => self.extent.code == Some(code),
            // The re-encoder handles a replicated body that is long enough for its own stripe.
            RowKind::Extents => self.extent.chunks < code.data() as u64,
            _ => false,
        }
    }

    pub(super) fn to_bytes(self) -> [u8; Self::BYTES] {
        let ExtentForm { code, chunks, medium, wide_replicas } = self.extent;
        let (data, parity) =
            code.map_or((0, wide_replicas), |code| (code.data() as u8, code.parity() as u8));
        [self.kind as u8, self.class as u8, data, parity, chunks as u8, medium as u8]
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let &[kind, class, data, parity, chunks, medium] = bytes else { return None };
        let medium = *Medium::ALL.get(usize::from(medium))?;
        Some(Self {
            kind: *RowKind::ALL.get(usize::from(kind))?,
            class: StorageClass::ALL.into_iter().find(|it| *it as u8 == class)?,
            extent: ExtentForm {
                code: Code::new(data, parity),
                chunks: chunks.into(),
                medium,
                wide_replicas: if data == 0 { parity } else { 0 },
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, ExtentForm, RowForm, RowKind, StorageClass};

    #[test]
    fn forms_keep_their_stored_encoding() {
        let extent = ExtentForm { code: Code::new(4, 2), chunks: 16, ..ExtentForm::NONE };
        for (number, kind) in (0..).zip(RowKind::ALL) {
            let form = RowForm { kind, class: StorageClass::Glacier, extent };
            assert_eq!(form.to_bytes(), [number, 6, 4, 2, 16, 1]);
            assert_eq!(RowForm::parse(&form.to_bytes()), Some(form));
        }
    }
}
