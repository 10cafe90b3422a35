//! Incremental decoder for the `aws-chunked` encoding. It does no I/O.

use bytes::{Buf, Bytes};
use ring::digest;

use crate::s3::error::{Code, S3Error};
use quorate_network::signature::ChunkVerifier;

/// Maximum length of a framing line. A chunk header needs 16 digits, the signature and space for
/// extensions.
const LINE_BYTES_MAX: usize = 1024;
/// Maximum number of trailer lines. Clients send two.
const TRAILERS_MAX: usize = 16;

enum State {
    /// Reading a chunk header.
    Header,
    /// Reading chunk data.
    Data { remaining: u64 },
    /// Expecting the line break after the chunk data.
    DataEnd,
    /// Reading trailer lines.
    Trailers,
    /// The body is complete.
    Done,
}

/// The result of one decoding step.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Decoded body data.
    Data(Bytes),
    /// More input is needed.
    NeedInput,
    /// The body is complete.
    Done,
}

/// The decoding state of one body.
pub(super) struct Decoder {
    state: State,
    line: Vec<u8>,
    verifier: Option<Box<ChunkVerifier>>,
    signature: String,
    sha256: digest::Context,
    with_trailers: bool,
    trailers: Vec<(String, String)>,
    /// Whether an empty line followed the trailers. The minio-go client sends such a line before
    /// the trailer signature.
    saw_empty_line: bool,
    /// Bytes that may still follow the end of the body. The minio-go client ends unsigned trailers
    /// with two empty lines.
    optional_suffix: &'static [u8],
}

impl Decoder {
    /// Creates a decoder. It verifies chunk signatures if `verifier` is given.
    pub(super) fn new(verifier: Option<Box<ChunkVerifier>>, trailers: TrailerPolicy) -> Self {
        Self {
            state: State::Header,
            line: Vec::new(),
            verifier,
            signature: String::new(),
            sha256: digest::Context::new(&digest::SHA256),
            with_trailers: trailers == TrailerPolicy::Expected,
            trailers: Vec::new(),
            saw_empty_line: false,
            optional_suffix: if trailers == TrailerPolicy::Expected { b"\r\n" } else { b"" },
        }
    }

    /// Decodes as much as possible from the front of `input`.
    ///
    /// # Errors
    /// Returns `IncompleteBody` for invalid framing, `MalformedTrailerError` for invalid trailers,
    /// or `SignatureDoesNotMatch`.
    pub(super) fn step(&mut self, input: &mut Bytes) -> Result<Step, S3Error> {
        loop {
            match self.state {
                State::Done => {
                    self.skip_optional_suffix(input);
                    return Ok(Step::Done);
                }
                State::Data { remaining } => {
                    if input.is_empty() {
                        return Ok(Step::NeedInput);
                    }
                    return Ok(Step::Data(self.take_data(remaining, input)));
                }
                State::Header | State::DataEnd | State::Trailers => {
                    if !self.fill_line(input)? {
                        return Ok(Step::NeedInput);
                    }
                    let line = std::mem::take(&mut self.line);
                    self.parse_line(&line)?;
                }
            }
        }
    }

    fn skip_optional_suffix(&mut self, input: &mut Bytes) {
        while let (Some(byte), Some((next, optional_suffix))) =
            (input.first(), self.optional_suffix.split_first())
            && byte == next
        {
            input.advance(1);
            self.optional_suffix = optional_suffix;
        }
    }

    /// Checks that the body is complete. Call this at the end of the input.
    ///
    /// # Errors
    /// Returns `SignatureDoesNotMatch` if only the trailer signature is missing, and
    /// `IncompleteBody` if anything else is missing.
    pub(super) fn end(&mut self) -> Result<(), S3Error> {
        if self.saw_empty_line && matches!(self.state, State::Trailers) && self.line.is_empty() {
            return Err(unsigned_trailers());
        }
        // Some clients omit the empty line after the last chunk. That is harmless if no trailers
        // are expected.
        let unterminated = matches!(self.state, State::Trailers)
            && !self.with_trailers
            && self.line.iter().all(|byte| *byte == b'\r');
        if unterminated || matches!(self.state, State::Done) {
            self.state = State::Done;
            return Ok(());
        }
        Err(Code::IncompleteBody.into())
    }

    /// Returns the trailers as lower-case names with values, excluding the signature. The list is
    /// complete once decoding is done.
    pub(super) fn trailers(&self) -> &[(String, String)] {
        &self.trailers
    }

    fn take_data(&mut self, remaining: u64, input: &mut Bytes) -> Bytes {
        let take = usize::try_from(remaining).unwrap_or(usize::MAX).min(input.len());
        let data = input.split_to(take);
        if self.verifier.is_some() {
            self.sha256.update(&data);
        }
        let remaining = remaining - take as u64;
        self.state = if remaining == 0 { State::DataEnd } else { State::Data { remaining } };
        data
    }

    /// Moves input into `line`. Returns true when `line` holds a complete line, without its line
    /// break.
    fn fill_line(&mut self, input: &mut Bytes) -> Result<bool, S3Error> {
        let end = input.iter().position(|byte| *byte == b'\n');
        let take = end.unwrap_or(input.len());
        if self.line.len() + take > LINE_BYTES_MAX {
            return Err(S3Error::with(Code::IncompleteBody, "A chunk header is too long."));
        }
        self.line.extend_from_slice(&input[..take]);
        input.advance(end.map_or(take, |end| end + 1));
        if end.is_some() && self.line.last() == Some(&b'\r') {
            self.line.pop();
        }
        Ok(end.is_some())
    }

    fn parse_line(&mut self, line: &[u8]) -> Result<(), S3Error> {
        match self.state {
            State::Header => self.parse_header(line),
            State::DataEnd if line.is_empty() => {
                self.finish_chunk()?;
                self.state = State::Header;
                Ok(())
            }
            State::Trailers => self.parse_trailer(line),
            State::DataEnd | State::Data { .. } | State::Done => Err(S3Error::with(
                Code::IncompleteBody,
                "A chunk is longer than its declared size.",
            )),
        }
    }

    fn parse_header(&mut self, line: &[u8]) -> Result<(), S3Error> {
        let malformed = || S3Error::with(Code::IncompleteBody, "A chunk header is malformed.");
        let line = std::str::from_utf8(line).map_err(|_| malformed())?;
        let mut fields = line.split(';').map(str::trim);
        let size = fields.next().unwrap_or_default();
        let digits = (1..=16).contains(&size.len()) && size.bytes().all(|b| b.is_ascii_hexdigit());
        let size = u64::from_str_radix(size, 16).ok().filter(|_| digits).ok_or_else(malformed)?;
        let signature = fields.find_map(|field| field.strip_prefix("chunk-signature="));
        signature.unwrap_or_default().clone_into(&mut self.signature);
        if size == 0 {
            self.finish_chunk()?;
            self.state = State::Trailers;
        } else {
            self.state = State::Data { remaining: size };
        }
        Ok(())
    }

    fn finish_chunk(&mut self) -> Result<(), S3Error> {
        let Some(verifier) = &mut self.verifier else { return Ok(()) };
        let sha256 = std::mem::replace(&mut self.sha256, digest::Context::new(&digest::SHA256));
        Ok(verifier.chunk(sha256.finish().as_ref(), &self.signature)?)
    }

    fn parse_trailer(&mut self, line: &[u8]) -> Result<(), S3Error> {
        let malformed = || S3Error::new(Code::MalformedTrailer);
        let line = std::str::from_utf8(line).map_err(|_| malformed())?.trim();
        if line.is_empty() {
            let unsigned = self.trailers.last().is_some_and(|trailer| !is_signature(trailer));
            if unsigned && self.verifier.is_some() && !self.saw_empty_line {
                self.saw_empty_line = true;
                return Ok(());
            }
            return self.finish_trailers();
        }
        let (name, value) = line.split_once(':').ok_or_else(malformed)?;
        if !self.with_trailers || self.trailers.len() >= TRAILERS_MAX {
            return Err(malformed());
        }
        let (name, value) = (name.trim().to_ascii_lowercase(), value.trim());
        if name == "x-amz-trailer-signature" {
            self.check_trailers(value)?;
        }
        self.trailers.push((name, value.to_owned()));
        Ok(())
    }

    /// Verifies the trailer signature, which covers the preceding trailers and must be the last
    /// line.
    fn check_trailers(&mut self, signature: &str) -> Result<(), S3Error> {
        let Some(verifier) = &mut self.verifier else { return Ok(()) };
        let lines: String =
            self.trailers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let sha256 = digest::digest(&digest::SHA256, lines.as_bytes());
        Ok(verifier.trailer(sha256.as_ref(), signature)?)
    }

    fn finish_trailers(&mut self) -> Result<(), S3Error> {
        let is_signed = self.trailers.last().is_some_and(is_signature);
        if self.with_trailers && self.verifier.is_some() && !is_signed {
            return Err(unsigned_trailers());
        }
        if self.trailers.iter().filter(|trailer| is_signature(trailer)).count() > 1 {
            return Err(Code::MalformedTrailer.into());
        }
        self.trailers.retain(|trailer| !is_signature(trailer));
        self.state = State::Done;
        Ok(())
    }
}

fn is_signature((name, _): &(String, String)) -> bool {
    name == "x-amz-trailer-signature"
}

fn unsigned_trailers() -> S3Error {
    S3Error::with(Code::SignatureDoesNotMatch, "The trailers are not signed.")
}

/// Whether trailers may follow the last chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrailerPolicy {
    /// Trailers are allowed.
    Expected,
    /// Trailers are an error.
    Forbidden,
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{Decoder, Step, TrailerPolicy};
    use crate::s3::error::S3Error;

    type Decoded = (Vec<u8>, Vec<(String, String)>);

    fn decode(buffers: Vec<Bytes>) -> Result<Decoded, S3Error> {
        let mut decoder = Decoder::new(None, TrailerPolicy::Expected);
        let mut body = Vec::new();
        for mut buffer in buffers {
            loop {
                match decoder.step(&mut buffer)? {
                    Step::Data(data) => body.extend_from_slice(&data),
                    Step::NeedInput => break,
                    Step::Done if buffer.is_empty() => break,
                    Step::Done => return Ok((body, decoder.trailers().to_vec())),
                }
            }
        }
        decoder.end()?;
        Ok((body, decoder.trailers().to_vec()))
    }

    fn frame(body: &[u8], chunk: usize) -> Vec<u8> {
        let mut framed = Vec::new();
        for chunk in body.chunks(chunk) {
            framed.extend_from_slice(format!("{:x}\r\n", chunk.len()).as_bytes());
            framed.extend_from_slice(chunk);
            framed.extend_from_slice(b"\r\n");
        }
        framed.extend_from_slice(b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n");
        framed
    }

    #[test]
    fn invalid_lengths_and_oversized_lines_are_rejected() {
        for text in ["fffffffffffffffff\r\n", "-1\r\n", "+1\r\n", "\r\n", "zz\r\n", "1\r\nab\r\n"] {
            assert!(decode(vec![Bytes::from_static(text.as_bytes())]).is_err(), "{text:?}");
        }
        assert!(decode(vec![Bytes::from(vec![b'0'; 5000])]).is_err());
        assert!(decode(vec![Bytes::from_static(b"5\r\nabc")]).is_err());
    }

    proptest! {
        #[test]
        fn the_result_is_independent_of_buffer_boundaries(
            body: Vec<u8>, chunk in 1usize..40, cut in 1usize..20,
        ) {
            let framed = frame(&body, chunk);
            let buffers = framed.chunks(cut).map(Bytes::copy_from_slice).collect();

            let (decoded, trailers) = decode(buffers).unwrap();

            prop_assert_eq!(decoded, body);
            prop_assert_eq!(trailers, vec![("x-amz-checksum-crc32".into(), "AAAAAA==".into())]);
        }

        #[test]
        fn a_truncated_stream_is_an_error(body: Vec<u8>, at in any::<proptest::sample::Index>()) {
            let framed = frame(&body, 7);
            let cut = at.index(framed.len());

            prop_assert!(decode(vec![Bytes::copy_from_slice(&framed[..cut])]).is_err());
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>, cut in 1usize..20) {
            drop(decode(bytes.chunks(cut).map(Bytes::copy_from_slice).collect()));
        }
    }
}
