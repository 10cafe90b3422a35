//! Tests of identity policies and trust policies.
