//! The packer, which joins blobs into files and uploads those in the background.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::Method;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use quorate_base::codec::Md5;
use quorate_base::env::{Clock, Monotonic, TaskHandle};
use quorate_cluster::tables::NodeContext;
use quorate_macros::boxed;
use quorate_network::client::TransportError;
use quorate_network::client::outbound::{OutboundBody, full_body, stream_body};
use quorate_network::client::s3::{RemoteError, S3Request, content_md5};

use super::cipher::{ArchiveKey, Blob, FileId};
use super::error::ArchiveError;
use super::provider::Provider;

/// The size of the pieces of a large body, in bytes.
pub(crate) const BLOB_BYTES: usize = 8 << 20;
/// The size from which a file receives no further blob, in bytes.
const FILE_BYTES: usize = 8 << 20;
const CONCURRENT_UPLOADS: usize = 4;
/// The pauses before the repetitions of an upload.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];

/// The bandwidth limit that all uploads share.
#[derive(Clone)]
pub(crate) struct Throttle {
    clock: Arc<dyn Clock>,
    /// The limit, in bytes per second.
    rate: Option<u64>,
    /// The time from which the next bytes may be sent.
    free: Arc<Mutex<Monotonic>>,
}

impl Throttle {
    pub(crate) fn new(clock: Arc<dyn Clock>, rate: Option<u64>) -> Self {
        Self { free: Arc::new(Mutex::new(clock.monotonic())), clock, rate }
    }

    fn body(&self, file: Bytes) -> OutboundBody {
        let Some(rate) = self.rate else { return full_body(file) };
        // Each connection must advance often enough not to count as stalled.
        let step = usize::try_from(rate / 8).unwrap_or(usize::MAX).clamp(512, 64 << 10);
        let (Self { clock, free, .. }, length) = (self.clone(), file.len());
        stream_body(stream::iter((0..length).step_by(step)).then(move |at| {
            let (piece, clock) = (file.slice(at..length.min(at + step)), Arc::clone(&clock));
            let mut free = free.lock();
            let turn = clock.monotonic().max(*free);
            *free = turn + Duration::from_secs_f64(piece.len() as f64 / rate.max(1) as f64);
            async move {
                clock.sleep_until(turn).await;
                Ok::<_, Infallible>(piece)
            }
        }))
    }

    /// Stores a file.
    #[boxed]
    pub(crate) async fn upload(
        &self,
        provider: &Provider,
        path: &str,
        file: Bytes,
    ) -> Result<(), ArchiveError> {
        let (hashed, mut delays) = (file.clone(), RETRY_DELAYS.into_iter());
        let md5 = provider.compute(file.len(), move |_| content_md5(&Md5::of(&hashed))).await?;
        loop {
            let headers = S3Request::new(Method::PUT, path).header("content-md5", &md5).headers;
            let stored = provider.client.put_object(
                path,
                headers,
                self.body(file.clone()),
                file.len() as u64,
            );
            match (stored.await, delays.next()) {
                // The status would hide a provider that hangs for as long as the repetitions take.
                (Err(error @ RemoteError::Transport(TransportError::TooLate(_))), _) => {
                    return Err(error.into());
                }
                (Err(error), Some(delay))
                    if error.status().is_none_or(|it| it >= 500 || it == 429) =>
                {
                    self.clock.sleep(delay).await;
                }
                (result, _) => return Ok(result.map(drop)?),
            }
        }
    }
}

/// The files of one commit. Dropping the packer cancels its uploads.
pub(crate) struct Packer {
    provider: Provider,
    context: Arc<NodeContext>,
    throttle: Throttle,
    file: FileId,
    buffer: Vec<u8>,
    uploads: VecDeque<(TaskHandle, oneshot::Receiver<Result<(), ArchiveError>>)>,
    /// The size of all blobs, in bytes.
    pub(crate) bytes: u64,
}

impl Packer {
    pub(crate) fn new(
        provider: &Provider,
        context: &Arc<NodeContext>,
        throttle: &Throttle,
        sequence: u64,
    ) -> Self {
        let (provider, context, throttle) =
            (provider.clone(), Arc::clone(context), throttle.clone());
        let file = FileId { sequence, random: context.entropy.next_u64() };
        Self {
            provider,
            context,
            throttle,
            file,
            buffer: Vec::new(),
            uploads: VecDeque::new(),
            bytes: 0,
        }
    }

    /// Returns a blob with this plaintext, which is `known` if that has it. A new blob is durable only after
    /// [`Packer::finish`].
    #[boxed]
    pub(crate) async fn add(
        &mut self,
        plaintext: Bytes,
        known: Option<&Blob>,
    ) -> Result<Blob, ArchiveError> {
        let (salt, size, known_mac) =
            (self.context.entropy.next_id(), plaintext.len(), known.map(|it| it.mac));
        let seal = move |key: &ArchiveKey| {
            let mac = key.mac(&plaintext);
            (mac, (Some(mac) != known_mac).then(|| key.seal(&plaintext, &mac, salt)).flatten())
        };
        let (mac, sealed) = self.provider.compute(size, seal).await?;
        if let Some(known) = known.filter(|it| it.mac == mac) {
            return Ok(known.clone());
        }
        let too_large = || ArchiveError::Other("a record is too large for the archive".to_owned());
        let (sealed, narrow) =
            (sealed.ok_or_else(too_large)?, |it| u32::try_from(it).map_err(|_| too_large()));
        let (offset, length, size) =
            (narrow(self.buffer.len())?, narrow(sealed.len())?, narrow(size)?);
        let blob = Blob { file: self.file, offset, length, size, mac };
        self.bytes += u64::from(length);
        match self.buffer.is_empty() {
            true => self.buffer = sealed,
            false => self.buffer.extend_from_slice(&sealed),
        }
        if self.buffer.len() >= FILE_BYTES {
            // Under a limit, further uploads would only delay the commit.
            self.await_uploads(if self.throttle.rate.is_some() {
                0
            } else {
                CONCURRENT_UPLOADS - 1
            })
            .await?;
            self.start_upload();
        }
        Ok(blob)
    }

    fn start_upload(&mut self) {
        let (provider, throttle) = (self.provider.clone(), self.throttle.clone());
        let (path, file) = (provider.path_of(self.file), std::mem::take(&mut self.buffer));
        self.file.random = self.context.entropy.next_u64();
        let (sender, receiver) = oneshot::channel();
        let upload =
            async move { drop(sender.send(throttle.upload(&provider, &path, file.into()).await)) };
        self.uploads
            .push_back((self.context.tasks.spawn("archive upload", Box::pin(upload)), receiver));
    }

    async fn await_uploads(&mut self, remaining: usize) -> Result<(), ArchiveError> {
        while self.uploads.len() > remaining
            && let Some((_task, receiver)) = self.uploads.pop_front()
        {
            // The file has the blobs of several items, so its loss must fail the round and not one item.
            receiver
                .await
                .map_err(|_| ArchiveError::Other("an upload was cancelled".to_owned()))??;
        }
        Ok(())
    }

    /// Ends the current file, and waits until all files are stored.
    #[boxed]
    pub(crate) async fn finish(&mut self) -> Result<(), ArchiveError> {
        if !self.buffer.is_empty() {
            self.start_upload();
        }
        self.await_uploads(0).await
    }
}
