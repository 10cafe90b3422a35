//! Incremental decoder for `multipart/form-data` (RFC 7578). It does no I/O.

use bytes::{Buf, Bytes};

use crate::s3::error::{Code, S3Error};

/// Maximum length of a part header line. It is ample for a field name and a file name.
const LINE_BYTES_MAX: usize = 8192;
/// Maximum length of the boundary. RFC 2046 allows 70 characters, but some clients use more.
const BOUNDARY_BYTES_MAX: usize = 200;

enum State {
    /// Searching for the first delimiter. The preceding data is discarded.
    Preamble,
    /// Searching for the next delimiter. The preceding data belongs to the current part.
    Content,
    /// Reading the bytes directly after a delimiter. Two hyphens follow the closing delimiter, and
    /// a line break follows every other delimiter.
    Delimiter,
    /// Reading the header lines of a part.
    Headers,
    /// The closing delimiter has been read. Any further data is ignored.
    Done,
}

/// The result of one decoding step.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A new part begins.
    Part(PartHeaders),
    /// Data of the current part.
    Data(Bytes),
    /// More input is needed.
    NeedInput,
    /// The last part has ended.
    Done,
}

/// The `Content-Disposition` parameters of a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartHeaders {
    /// The name of the form field.
    pub(super) name: String,
    /// The file name, if the part is a file.
    pub(super) filename: Option<String>,
}

/// The decoding state of one form. Part data is returned as slices of the input.
pub(crate) struct Decoder {
    /// The delimiter: a line break, two hyphens and the boundary. Only the first byte of the
    /// delimiter is a carriage return. After a partial match fails, the decoder therefore does not
    /// need to search the matched bytes again.
    delimiter: Bytes,
    /// The number of delimiter bytes that matched at the end of the previous input.
    matched: usize,
    state: State,
    line: Vec<u8>,
    headers: PartHeaders,
}

impl Decoder {
    /// Creates a decoder from a `Content-Type` value. Returns `None` unless the type is
    /// `multipart/form-data` with a valid boundary.
    pub(super) fn new(content_type: &str) -> Option<Self> {
        let (kind, rest) = content_type.split_once(';')?;
        let mut parameters = parameters(rest).into_iter();
        let (_, boundary) = parameters.find(|(name, _)| name == "boundary")?;
        let is_valid = (1..=BOUNDARY_BYTES_MAX).contains(&boundary.len())
            && boundary.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if !kind.trim().eq_ignore_ascii_case("multipart/form-data") || !is_valid {
            return None;
        }
        let delimiter = Bytes::from(format!("\r\n--{boundary}"));
        // The first delimiter may be at the very start of the body, so treat its line break as
        // already matched.
        let (matched, line, headers) = (2, Vec::new(), PartHeaders::default());
        Some(Self { delimiter, matched, state: State::Preamble, line, headers })
    }

    /// Decodes as much as possible from the front of `input`.
    ///
    /// # Errors
    /// Returns `MalformedPOSTRequest` if the form is malformed.
    pub(super) fn step(&mut self, input: &mut Bytes) -> Result<Step, S3Error> {
        loop {
            match self.state {
                State::Done => return Ok(Step::Done),
                State::Preamble | State::Content => match self.scan(input) {
                    Scanned::Data(data) if matches!(self.state, State::Content) => {
                        return Ok(Step::Data(data));
                    }
                    Scanned::Data(_) => {}
                    Scanned::NeedInput => return Ok(Step::NeedInput),
                    Scanned::Delimiter => self.state = State::Delimiter,
                },
                State::Delimiter | State::Headers => {
                    if !self.fill_line(input)? {
                        return Ok(Step::NeedInput);
                    }
                    let line = std::mem::take(&mut self.line);
                    if let Some(headers) = self.parse_line(&line)? {
                        return Ok(Step::Part(headers));
                    }
                }
            }
        }
    }

    fn scan(&mut self, input: &mut Bytes) -> Scanned {
        if self.matched > 0 {
            return self.continue_match(input);
        }
        let mut from = 0;
        while let Some(at) = input[from..].iter().position(|byte| *byte == b'\r') {
            let at = from + at;
            let available = input.len().min(at + self.delimiter.len()) - at;
            if input[at..at + available] == self.delimiter[..available] {
                if at > 0 {
                    return Scanned::Data(input.split_to(at));
                }
                return self.continue_match(input);
            }
            from = at + 1;
        }
        match input.len() {
            0 => Scanned::NeedInput,
            length => Scanned::Data(input.split_to(length)),
        }
    }

    /// Compares the input with the unmatched rest of the delimiter.
    fn continue_match(&mut self, input: &mut Bytes) -> Scanned {
        let available = input.len().min(self.delimiter.len() - self.matched);
        if input[..available] != self.delimiter[self.matched..self.matched + available] {
            let data = self.delimiter.slice(..self.matched);
            self.matched = 0;
            return Scanned::Data(data);
        }
        input.advance(available);
        self.matched += available;
        if self.matched < self.delimiter.len() {
            return Scanned::NeedInput;
        }
        self.matched = 0;
        Scanned::Delimiter
    }

    /// Moves input into `line`. Returns true when `line` holds a complete line without its line
    /// break, or the two hyphens of the closing delimiter.
    fn fill_line(&mut self, input: &mut Bytes) -> Result<bool, S3Error> {
        while let Some(byte) = input.first().copied() {
            input.advance(1);
            if byte == b'\n' {
                if self.line.last() == Some(&b'\r') {
                    self.line.pop();
                }
                return Ok(true);
            }
            self.line.push(byte);
            if matches!(self.state, State::Delimiter) && self.line == b"--" {
                return Ok(true);
            }
            if self.line.len() > LINE_BYTES_MAX {
                return Err(malformed("a part header line is too long"));
            }
        }
        Ok(false)
    }

    /// Processes one line. Returns the part's headers when `line` is the empty line that ends them.
    fn parse_line(&mut self, line: &[u8]) -> Result<Option<PartHeaders>, S3Error> {
        if matches!(self.state, State::Delimiter) {
            self.state = match line {
                b"--" => State::Done,
                padding if padding.iter().all(u8::is_ascii_whitespace) => State::Headers,
                _ => return Err(malformed("unexpected data follows a boundary")),
            };
            return Ok(None);
        }
        if line.is_empty() {
            let headers = std::mem::take(&mut self.headers);
            if headers.name.is_empty() {
                return Err(malformed("a part has no name"));
            }
            self.state = State::Content;
            return Ok(Some(headers));
        }
        let line =
            std::str::from_utf8(line).map_err(|_| malformed("a part header is not valid UTF-8"))?;
        if let Some((name, value)) = line.split_once(':')
            && name.trim().eq_ignore_ascii_case("content-disposition")
        {
            let (_, rest) = value.split_once(';').unwrap_or_default();
            for (name, value) in parameters(rest) {
                match name.as_str() {
                    "name" => self.headers.name = value,
                    "filename" => self.headers.filename = Some(value),
                    _ => {}
                }
            }
        }
        Ok(None)
    }
}

enum Scanned {
    Data(Bytes),
    NeedInput,
    Delimiter,
}

/// Parses parameters such as `a=b; c="d;e"` into lower-case names and their values.
fn parameters(text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut rest = text.trim_start_matches([';', ' ', '\t']);
    while let Some((name, value)) = rest.split_once('=') {
        let (value, after) = match value.trim_start().strip_prefix('"') {
            Some(quoted) => unquote(quoted),
            None => {
                let (value, after) = value.split_once(';').unwrap_or((value, ""));
                (value.trim().to_owned(), after)
            }
        };
        found.push((name.trim().to_ascii_lowercase(), value));
        rest = after.trim_start_matches([';', ' ', '\t']);
    }
    found
}

/// Splits `text` at the closing quote into the value and the rest. A backslash escapes only a
/// quote, because old browsers send unescaped Windows paths.
fn unquote(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('"') {
        match before.strip_suffix('\\') {
            None => {
                value.push_str(before);
                return (value, after);
            }
            Some(before) => {
                value.push_str(before);
                value.push('"');
                rest = after;
            }
        }
    }
    value.push_str(rest);
    (value, "")
}

fn malformed(reason: &str) -> S3Error {
    let message = Code::MalformedPost.message();
    S3Error::with(Code::MalformedPost, format!("{message} Reason: {reason}."))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{Decoder, PartHeaders, Step, parameters};

    type Parts = Vec<(PartHeaders, Vec<u8>)>;

    /// Decodes a form that arrives in buffers of `size` bytes. Returns `None` if it is malformed or
    /// truncated.
    fn decode(form: &[u8], size: usize) -> Option<Parts> {
        let mut decoder = Decoder::new("multipart/form-data; boundary=xx").unwrap();
        let mut parts = Parts::new();
        for buffer in form.chunks(size) {
            let mut buffer = Bytes::copy_from_slice(buffer);
            loop {
                match decoder.step(&mut buffer).ok()? {
                    Step::Part(headers) => parts.push((headers, Vec::new())),
                    Step::Data(data) => parts.last_mut()?.1.extend_from_slice(&data),
                    Step::NeedInput => break,
                    Step::Done => return Some(parts),
                }
            }
        }
        None
    }

    fn field(name: &str, body: &[u8]) -> Vec<u8> {
        let headers = format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n");
        [headers.as_bytes(), body, b"\r\n"].concat()
    }

    #[test]
    fn field_and_file_names_from_browsers_are_parsed() {
        let text = "before\r\n--xx  \r\ncontent-disposition: form-data; name=\"a\";\
                    filename=\"C:\\x\\y \\\"z\\\";.txt\"\r\nContent-Type: text/plain\r\n\r\nb\r\n--xx--";

        let parts = decode(text.as_bytes(), 1000).unwrap();

        let filename = Some("C:\\x\\y \"z\";.txt".to_owned());
        assert_eq!(parts, [(PartHeaders { name: "a".into(), filename }, b"b".to_vec())]);
    }

    #[test]
    fn unnamed_parts_and_data_after_a_boundary_are_rejected() {
        for text in ["--xx\r\n\r\na\r\n--xx--", "--xxy\r\n", "--xx\r\nA: b\r\n\r\n"] {
            let mut decoder = Decoder::new("multipart/form-data; boundary=\"xx\"").unwrap();
            assert!(decoder.step(&mut Bytes::from_static(text.as_bytes())).is_err(), "{text}");
        }
        assert!(Decoder::new("multipart/form-data").is_none());
        assert!(Decoder::new("text/plain; boundary=xx").is_none());
    }

    #[test]
    fn a_partial_boundary_in_the_data_is_preserved() {
        for body in ["\r\n--x", "\r\r\n--x\r\n--", "\r\n-\r\n--\r\n--x", "\n--xx", "\r"] {
            let form = [field("a", body.as_bytes()), b"--xx--\r\n".to_vec()].concat();
            for size in 1..form.len() {
                assert_eq!(
                    decode(&form, size).unwrap()[0].1,
                    body.as_bytes(),
                    "{body:?} by {size}"
                );
            }
        }
    }

    proptest! {
        #[test]
        fn the_result_is_independent_of_buffer_boundaries(
            bodies: Vec<Vec<u8>>, size in 1usize..50,
        ) {
            let mut form = Vec::new();
            for body in &bodies {
                form.extend(field("a", body));
            }
            form.extend_from_slice(b"--xx--");

            let parts = decode(&form, size).unwrap();

            let decoded: Vec<_> = parts.into_iter().map(|(_, body)| body).collect();
            prop_assert_eq!(decoded, bodies);
        }

        #[test]
        fn a_truncated_form_is_incomplete(body: Vec<u8>, at in any::<proptest::sample::Index>()) {
            let form = [field("a", &body), b"--xx--".to_vec()].concat();

            prop_assert!(decode(&form[..at.index(form.len())], 7).is_none());
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>, text: String, size in 1usize..20) {
            drop(decode(&bytes, size));
            drop(parameters(&text));
            drop(Decoder::new(&text));
        }
    }
}
