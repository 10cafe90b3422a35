//! Wrappers for the kernel and runtime calls that have no safe API.
#![expect(unsafe_code, reason = "two ioctls and the registration of a file have no safe wrapper")]

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::OFlags;
use rustix::ioctl::{Setter, ioctl};
use tokio::io::unix::AsyncFd;

/// `TUNSETIFF`: attaches an open `/dev/net/tun` file to a device.
const TUNSETIFF: u32 = 0x4004_54ca;
/// `IFF_TUN | IFF_NO_PI`: raw IP packets without a driver header.
const TUN_WITHOUT_HEADER: u16 = 0x0001 | 0x1000;

/// `EXT4_IOC_SHUTDOWN`.
const EXT4_SHUTDOWN: u32 = 0x8004_587d;
/// Shutdown flag that flushes neither the data nor the journal.
const WITHOUT_FLUSH: u32 = 2;

/// The fields of `struct ifreq` that `TUNSETIFF` reads, padded to the full size.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; 16],
    flags: u16,
    rest: [u8; 22],
}

/// Creates the non-blocking TUN device `name` in this process's network namespace. The device
/// exists until the file is closed, even if it moves to another namespace.
///
/// # Errors
/// Returns an error if the name is too long or a system call fails.
pub(super) fn open_tun(name: &str) -> io::Result<File> {
    let nonblocking = i32::try_from(OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file =
        OpenOptions::new().read(true).write(true).custom_flags(nonblocking).open("/dev/net/tun")?;
    let mut request = InterfaceRequest { name: [0; 16], flags: TUN_WITHOUT_HEADER, rest: [0; 22] };
    if name.len() >= request.name.len() {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the interface name is too long"));
    }
    for (to, from) in request.name.iter_mut().zip(name.bytes()) {
        *to = from;
    }
    // SAFETY: TUNSETIFF reads a struct ifreq and does not retain the pointer. `InterfaceRequest`
    // has the same layout and size.
    unsafe { ioctl(&file, Setter::<TUNSETIFF, _>::new(request)) }?;
    Ok(file)
}

/// Shuts down the ext4 file system at `mount` to simulate a power failure. Unsynced data is lost,
/// and all I/O fails until the file system is unmounted.
///
/// # Errors
/// Returns an error if a system call fails.
pub(super) fn shut_down_ext4(mount: &Path) -> io::Result<()> {
    let directory = File::open(mount)?;
    // SAFETY: EXT4_IOC_SHUTDOWN reads one 32-bit number.
    unsafe { ioctl(&directory, Setter::<EXT4_SHUTDOWN, u32>::new(WITHOUT_FLUSH)) }?;
    Ok(())
}

/// Registers a file with the runtime for readiness notifications.
///
/// # Errors
/// Returns an error if the registration fails.
pub(super) fn register(file: File) -> io::Result<AsyncFd<File>> {
    // SAFETY: the AsyncFd owns the file, so the descriptor stays open and unchanged.
    Ok(unsafe { AsyncFd::register(file) }?)
}
