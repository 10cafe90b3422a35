//! Tests of accounts, principals and sessions.
