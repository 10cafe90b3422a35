//! The rate limit flags of `quorate key set` and `quorate bucket set`.

use quorate_registry::settings::{RateLimits, RateLimitsChange};

use super::bucket::{parse_byte_limit, parse_count_limit};

/// Rate limit flags for a bucket or an account.
#[derive(clap::Args, Clone, Copy, Debug)]
pub(super) struct RateLimitArgs {
    /// Limit read requests per second on each node or server; "none" removes the limit
    #[arg(long, group = "changes", value_name = "COUNT", value_parser = parse_request_rate)]
    read_rate: Option<u64>,
    /// Limit write and delete requests per second on each node or server; "none" removes the limit
    #[arg(long, group = "changes", value_name = "COUNT", value_parser = parse_request_rate)]
    write_rate: Option<u64>,
    /// Limit listing requests per second on each node or server; with "none", listings count as reads
    #[arg(long, group = "changes", value_name = "COUNT", value_parser = parse_request_rate)]
    list_rate: Option<u64>,
    /// Limit bytes read per second on each node or server, such as 100MiB; "none" removes the limit
    #[arg(long, group = "changes", value_name = "BYTES", value_parser = parse_byte_rate)]
    read_bandwidth: Option<u64>,
    /// Limit bytes written per second on each node or server, such as 100MiB; "none" removes the limit
    #[arg(long, group = "changes", value_name = "BYTES", value_parser = parse_byte_rate)]
    write_bandwidth: Option<u64>,
}

impl RateLimitArgs {
    /// Returns the change that the flags request.
    ///
    /// # Errors
    /// Returns an error if a limit is too low, so that the command fails before it changes anything.
    pub(super) fn change(self) -> anyhow::Result<RateLimitsChange> {
        let change = RateLimitsChange {
            reads: self.read_rate,
            writes: self.write_rate,
            lists: self.list_rate,
            read_bytes: self.read_bandwidth,
            write_bytes: self.write_bandwidth,
        };
        change.validate()?;
        Ok(change)
    }
}

fn parse_request_rate(text: &str) -> Result<u64, String> {
    parse_rate(text, parse_count_limit)
}

fn parse_byte_rate(text: &str) -> Result<u64, String> {
    parse_rate(text, parse_byte_limit)
}

/// Parses a rate with an optional `/s` suffix. It rejects 0, which an operator could intend to block
/// all requests, while the admin API would remove the limit.
fn parse_rate(text: &str, parse: fn(&str) -> Result<u64, String>) -> Result<u64, String> {
    match parse(text.strip_suffix("/s").unwrap_or(text))? {
        0 if text != "none" => {
            Err("a rate limit must be greater than 0; use 'none' to remove the limit".to_owned())
        }
        rate => Ok(rate),
    }
}

/// Formats rate limits for a table cell.
pub(super) fn format_cell(limits: &RateLimits) -> String {
    if limits.is_none() { "-".to_owned() } else { limits.to_string() }
}

#[cfg(test)]
mod tests {
    use super::{parse_byte_rate, parse_request_rate};

    #[test]
    fn only_none_removes_a_limit() {
        assert_eq!(parse_request_rate("none"), Ok(0));
        assert_eq!(parse_request_rate("50/s"), Ok(50));
        assert_eq!(parse_byte_rate("2MiB/s"), Ok(2 << 20));
        for invalid in ["0", "0/s", "-1", "fast", "5/m", ""] {
            assert!(parse_request_rate(invalid).is_err() && parse_byte_rate(invalid).is_err());
        }
    }
}
