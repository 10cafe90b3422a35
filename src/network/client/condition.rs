//! Write preconditions and the request headers that express them.

/// Precondition of an S3 write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition<'a> {
    /// The write is unconditional.
    None,
    /// The object must not exist.
    Absent,
    /// The object must have this ETag, which may be quoted or unquoted.
    Matches(&'a str),
    /// The object must not have this ETag. S3 supports this condition only for reads.
    Differs(&'a str),
}

impl Condition<'_> {
    /// Returns the request header for this condition, if it needs one.
    #[must_use]
    pub fn header(self) -> Option<(&'static str, String)> {
        let quoted = |etag: &str| format!("\"{}\"", etag.trim_matches('"'));
        match self {
            Self::None => None,
            Self::Absent => Some(("if-none-match", "*".to_owned())),
            Self::Matches(etag) => Some(("if-match", quoted(etag))),
            Self::Differs(etag) => Some(("if-none-match", quoted(etag))),
        }
    }
}

/// Causal context or precondition of a write or delete in the key-value API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvPrecondition<'a> {
    /// The client supplies no context.
    Anything,
    /// The write supersedes the values that this context covers.
    Seen(&'a str),
    /// The key must not exist. Only buckets with one value per key (`strong` mode) support this.
    Nothing,
}

impl KvPrecondition<'_> {
    /// Returns the request header for this context or precondition, if it needs one.
    #[must_use]
    pub fn header(self) -> Option<(&'static str, String)> {
        match self {
            Self::Anything => None,
            Self::Seen(context) => Some(("x-quorate-context", context.to_owned())),
            Self::Nothing => Some(("if-none-match", "*".to_owned())),
        }
    }
}

impl<'a> From<Option<&'a str>> for KvPrecondition<'a> {
    fn from(context: Option<&'a str>) -> Self {
        context.map_or(Self::Anything, Self::Seen)
    }
}
