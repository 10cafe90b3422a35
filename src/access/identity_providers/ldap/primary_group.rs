//! A user's primary group. Only the user's entry records this membership, so a search for the groups
//! that list the user misses it.

/// The raw values of the attributes that identify the group. A missing value is empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PrimaryGroup {
    /// The user's security identifier (SID) in Active Directory.
    user_sid: Vec<u8>,
    /// The last component of the group's SID, in decimal. The other components equal the user's.
    relative_id: Vec<u8>,
    /// The number of the POSIX group (RFC 2307), in decimal.
    posix_id: Vec<u8>,
}

fn number(decimal: &[u8]) -> Option<u32> {
    std::str::from_utf8(decimal).ok()?.parse().ok()
}

impl PrimaryGroup {
    /// The names of the attributes, in the order of the fields.
    pub(super) const ATTRIBUTES: [&'static str; 3] = ["objectSid", "primaryGroupID", "gidNumber"];

    /// Returns the field that stores the attribute `name`.
    pub(super) fn field(&mut self, name: &[u8]) -> Option<&mut Vec<u8>> {
        let index =
            Self::ATTRIBUTES.iter().position(|it| it.as_bytes().eq_ignore_ascii_case(name))?;
        [&mut self.user_sid, &mut self.relative_id, &mut self.posix_id].into_iter().nth(index)
    }

    pub(super) fn is_in_active_directory(&self) -> bool {
        !self.relative_id.is_empty()
    }

    /// Returns the SID of the group in Active Directory.
    pub(super) fn sid(&self) -> Option<Vec<u8>> {
        let (domain, _) = self.user_sid.split_last_chunk::<4>()?;
        let group = number(&self.relative_id)?.to_le_bytes();
        Some([domain, group.as_slice()].concat())
    }

    /// Returns the filter that finds the POSIX group.
    pub(super) fn posix_filter(&self) -> Option<String> {
        Some(format!("(&(objectClass=posixGroup)(gidNumber={}))", number(&self.posix_id)?))
    }
}
