//! Streaming of a form's file as the body of a PutObject request.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::BodyExt as _;

use super::FIELDS_BYTES_MAX;
use super::multipart::{Decoder, Step};

/// The decoder state at the start of a form's file.
pub(super) struct FormFile {
    decoder: Decoder,
    /// Input that was received together with the last field and is not decoded yet.
    input: Bytes,
    /// Bytes received after the end of the file, or `None` before the end. They belong to fields
    /// that S3 ignores, such as the submit button.
    trailing_bytes: Option<usize>,
}

impl FormFile {
    /// Creates a stream that continues decoding at `input`.
    pub(super) const fn new(decoder: Decoder, input: Bytes) -> Self {
        Self { decoder, input, trailing_bytes: None }
    }

    /// Converts the file to a streaming body. `body` is the unread rest of the form.
    pub(super) fn into_body(self, body: Body) -> Body {
        Body::from_stream(stream::try_unfold((self, body), |(mut file, mut body)| async {
            let buffer = file.next(&mut body).await?;
            Ok::<_, io::Error>(buffer.map(|buffer| (buffer, (file, body))))
        }))
    }

    async fn next(&mut self, body: &mut Body) -> io::Result<Option<Bytes>> {
        loop {
            match self.decoder.step(&mut self.input).map_err(io::Error::other)? {
                Step::Data(data) if self.trailing_bytes.is_none() => return Ok(Some(data)),
                Step::Data(_) => {}
                Step::Part(_) => {
                    self.trailing_bytes = Some(self.trailing_bytes.unwrap_or_default())
                }
                Step::NeedInput => match self.receive(body).await? {
                    Some(input) => self.input = input,
                    None => {
                        return Err(io::Error::other("the form ended before its closing boundary"));
                    }
                },
                Step::Done => {
                    // Read the request to its end so that the connection can be reused.
                    self.trailing_bytes = Some(self.trailing_bytes.unwrap_or_default());
                    while self.receive(body).await?.is_some() {}
                    return Ok(None);
                }
            }
        }
    }

    async fn receive(&mut self, body: &mut Body) -> io::Result<Option<Bytes>> {
        let Some(frame) = body.frame().await else { return Ok(None) };
        let input = frame.map_err(io::Error::other)?.into_data().unwrap_or_default();
        if let Some(trailing_bytes) = &mut self.trailing_bytes {
            *trailing_bytes += input.len();
            if *trailing_bytes > FIELDS_BYTES_MAX {
                return Err(io::Error::other("too much form data follows the file"));
            }
        }
        Ok(Some(input))
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use bytes::Bytes;
    use futures_util::stream;
    use http_body_util::BodyExt as _;

    use super::FormFile;
    use crate::s3::form::multipart::{Decoder, Step};

    /// Decodes the file of a form that arrives in buffers of `size` bytes.
    async fn file(form: &str, size: usize) -> Result<Bytes, String> {
        let mut decoder = Decoder::new("multipart/form-data; boundary=xx").unwrap();
        let mut input =
            Bytes::from_static(b"--xx\r\ncontent-disposition: form-data; name=file\r\n\r\n");
        assert!(matches!(decoder.step(&mut input), Ok(Step::Part(_))));
        let buffers: Vec<_> = form.as_bytes().chunks(size).map(Bytes::copy_from_slice).collect();
        let buffers = stream::iter(buffers.into_iter().map(Ok::<_, std::io::Error>));
        let body = FormFile::new(decoder, input).into_body(Body::from_stream(buffers));
        body.collect().await.map(|body| body.to_bytes()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn data_after_the_file_is_ignored() {
        let button = "\r\n--xx\r\ncontent-disposition: form-data; name=\"go\"\r\n\r\nUpload";
        for form in ["a\r\nb\r\n--xx--".to_owned(), format!("a\r\nb{button}\r\n--xx--\r\nbye\r\n")]
        {
            for size in [1, 5, 1000] {
                assert_eq!(file(&form, size).await.unwrap(), "a\r\nb", "{form:?} by {size}");
            }
        }
    }

    #[tokio::test]
    async fn a_truncated_file_or_excess_trailing_data_is_an_error() {
        let tail = "x".repeat(2 * super::FIELDS_BYTES_MAX);

        assert!(file("abc", 2).await.unwrap_err().contains("boundary"));
        assert!(file(&format!("abc\r\n--xx--{tail}"), 5000).await.is_err());
    }
}
