//! TCP health checks. They query the kernel for the number of unacknowledged bytes and for whether
//! the peer still responds.
//!
//! A slow receiver closes its window but acknowledges every probe. On a path that drops packets,
//! retransmissions and window probes are not acknowledged. Only the kernel can distinguish the two
//! cases.

use std::os::fd::AsRawFd;

use tokio::net::TcpStream;

/// `TCP_ESTABLISHED` in Linux's `include/net/tcp_states.h`.
const ESTABLISHED: u8 = 1;
/// Number of consecutive unacknowledged retransmissions or window probes after which a path counts
/// as dead. Two attempts take about 600 ms at the minimum timeout of 200 ms. One attempt would not
/// be enough, because ordinary packet loss can leave it unacknowledged.
const UNANSWERED_MAX: u8 = 2;
/// Maximum time without an acknowledgement. This limit is needed because the kernel counts neither
/// retransmissions nor probes after the peer's window has shrunk to zero.
const SILENCE_MAX_MS: u32 = 1_500;

/// The state of the path to the peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PathState {
    /// The peer acknowledges segments, or the kernel does not report otherwise.
    Working,
    /// The peer does not acknowledge segments.
    Silent,
    /// The connection was closed or reset.
    Closed,
}

/// Returns the number of bytes written to `socket` that the peer has not acknowledged (`SIOCOUTQ`,
/// tcp(7)).
#[expect(unsafe_code, reason = "no dependency wraps this ioctl")]
pub(super) fn unacknowledged(socket: &TcpStream) -> Option<u64> {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and the request writes one `int`. `SIOCOUTQ` is an alias of
    // `TIOCOUTQ`.
    let status = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    u64::try_from(bytes).ok().filter(|_| status == 0)
}

/// Returns the state of the network path of `socket` (`TCP_INFO`, tcp(7)).
#[expect(unsafe_code, reason = "no dependency wraps this socket option")]
pub(super) fn path_state(socket: &TcpStream) -> PathState {
    // SAFETY: `tcp_info` consists of integers, for which zero is valid.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = libc::socklen_t::try_from(size_of_val(&info)).unwrap_or(0);
    let (descriptor, value) = (socket.as_raw_fd(), (&raw mut info).cast());
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to `value`.
    let status = unsafe {
        libc::getsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INFO, value, &raw mut length)
    };
    let is_silent = info.tcpi_retransmits.max(info.tcpi_probes) >= UNANSWERED_MAX
        || (info.tcpi_unacked > 0 && info.tcpi_last_ack_recv >= SILENCE_MAX_MS);
    if status == 0 && info.tcpi_state != ESTABLISHED {
        PathState::Closed
    } else if is_silent {
        PathState::Silent
    } else {
        PathState::Working
    }
}
