//! Seeded mutation fuzzer for all parsers of untrusted input.
//!
//! Each area has a file in this directory. The file is compiled into its crate's unit tests as a
//! child of that area's module, so it can call private parsers. A target mutates the output of the
//! real encoders. It checks that the parser does not panic, stays within memory and time limits,
//! and decodes a re-encoded value consistently. An input with a new outcome is added to the corpus.
//!
//! `FUZZ_SECONDS` sets the duration of each target, and `FUZZ_SEED` sets the random seed. A failure
//! prints its input.
#![expect(clippy::unwrap_used, reason = "a fuzz target fails by panicking")]
#![expect(clippy::disallowed_methods, reason = "the harness measures real parsing time")]

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde::Serialize;
use serde::de::DeserializeOwned;

use quorate_base::codec::{Format, decode_format, decode_message, encode_format, encode_message};

#[cfg(feature = "guided-fuzzing")]
mod guided;

/// jemalloc, which provides per-thread allocation counters.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Returns `file` with each byte inverted, with the low bit of each byte flipped, and cut at each length.
pub fn damaged_copies(file: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flipped = (0..file.len()).flat_map(move |position| {
        [0x01, 0xff].map(|mask: u8| {
            let mut copy = file.to_vec();
            copy[position] ^= mask;
            copy
        })
    });
    flipped.chain((0..file.len()).map(|length| file[..length].to_vec()))
}

/// Maximum input size, in bytes.
const INPUT_MAX: usize = 64 << 10;
/// Maximum number of mutations per input.
const MUTATIONS_MAX: u32 = 6;
/// Maximum number of inputs in the corpus.
const CORPUS_MAX: usize = 4_000;
/// Time limit per input. A slow input is retried before it fails, because the machine may be busy.
const TIME_MAX: Duration = Duration::from_millis(500);
const ATTEMPTS: u32 = 5;
/// Default duration of a target, in seconds. `FUZZ_SECONDS` overrides it.
const DEFAULT_SECONDS: f64 = 1.0;

/// Boundary values that commonly trigger parser bugs.
const BOUNDARY_VALUES: [u64; 16] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0x100,
    0x7fff,
    0xffff,
    0x1_0000,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    0x1_0000_0000,
    0x7fff_ffff_ffff_ffff,
    0x8000_0000_0000_0000,
    u64::MAX,
];

/// MessagePack headers that declare huge lengths, and other edge cases.
const MSGPACK_EDGE_CASES: [&[u8]; 14] = [
    &[0xdc, 0xff, 0xff],
    &[0xdd, 0xff, 0xff, 0xff, 0xff],
    &[0xde, 0xff, 0xff],
    &[0xdf, 0xff, 0xff, 0xff, 0xff],
    &[0xc6, 0xff, 0xff, 0xff, 0xff],
    &[0xdb, 0xff, 0xff, 0xff, 0xff],
    &[0xc9, 0xff, 0xff, 0xff, 0xff, 1],
    &[0xc7, 0xff, 1],
    &[0xcf, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
    &[0xd3, 0x80, 0, 0, 0, 0, 0, 0, 0],
    &[0xc0],
    &[0x90],
    &[0x80],
    &[0xcb, 0x7f, 0xf8, 0, 0, 0, 0, 0, 0],
];

/// A fuzz target for one parser.
pub struct Target {
    name: &'static str,
    corpus: Vec<Vec<u8>>,
    words: Vec<Vec<u8>>,
    /// Allocation limit in bytes: a fixed allowance, and an allowance per input byte.
    memory: (u64, u64),
}

impl Target {
    /// Creates a target for MessagePack or another binary format.
    pub fn binary(name: &'static str, corpus: impl IntoIterator<Item = Vec<u8>>) -> Self {
        let words = MSGPACK_EDGE_CASES.iter().map(|word| word.to_vec()).collect();
        // Serde preallocates up to 1 MiB for a vector before it reads the first element.
        let memory = (16 << 20, 512);
        Self { name, corpus: corpus.into_iter().collect(), words, memory }
    }

    /// Creates a target for a text format. `words` is the dictionary of significant tokens.
    pub fn text<'a>(
        name: &'static str,
        corpus: impl IntoIterator<Item = String>,
        words: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let corpus = corpus.into_iter().map(String::into_bytes).collect();
        let words = words.into_iter().map(|word| word.as_bytes().to_vec()).collect();
        Self { name, corpus, words, memory: (1 << 20, 512) }
    }

    /// Fuzzes `read`, which must return a short description of the outcome for each input.
    pub fn run(mut self, mut read: impl FnMut(&[u8]) -> String) {
        assert!(!self.corpus.is_empty(), "target {} has an empty seed corpus", self.name);
        #[cfg(feature = "guided-fuzzing")]
        if let Some(directory) = std::env::var_os("FUZZ_FOLDER") {
            return guided::run(&self, directory.as_ref(), &mut read);
        }
        let number =
            |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<f64>().ok());
        let span = Duration::from_secs_f64(number("FUZZ_SECONDS").unwrap_or(DEFAULT_SECONDS));
        let mut rng = StdRng::seed_from_u64(number("FUZZ_SEED").unwrap_or(1.0) as u64);
        let (started, mut inputs, mut outcomes) = (Instant::now(), 0_u64, BTreeSet::new());
        for input in self.corpus.clone() {
            outcomes.insert(self.check(&input, &mut read));
            inputs += 1;
        }
        while started.elapsed() < span {
            let input = self.generate(&mut rng);
            let outcome = self.check(&input, &mut read);
            inputs += 1;
            if self.corpus.len() < CORPUS_MAX && outcomes.insert(outcome) {
                self.corpus.push(input);
            }
        }
        println!("{}: {inputs} inputs, {} outcomes", self.name, outcomes.len());
    }

    /// Parses one input and checks for panics, excessive allocation and excessive time.
    fn check(&self, input: &[u8], read: &mut dyn FnMut(&[u8]) -> String) -> String {
        let mut outcome = String::new();
        for attempt in 1..=ATTEMPTS {
            let (started, before) = (Instant::now(), allocated());
            let result = catch_unwind(AssertUnwindSafe(|| read(input)));
            let (elapsed, memory) = (started.elapsed(), allocated() - before);
            outcome = result.unwrap_or_else(|_| {
                panic!("the parser panicked on {}", self.describe_input(input))
            });
            let (base, per_byte) = self.memory;
            let bound = base + per_byte * input.len() as u64;
            assert!(
                memory <= bound,
                "the parser allocated {memory} bytes on {}",
                self.describe_input(input)
            );
            if elapsed <= TIME_MAX {
                break;
            }
            assert!(
                attempt < ATTEMPTS,
                "the parser took {elapsed:?} on {}",
                self.describe_input(input)
            );
        }
        normalize_outcome(&outcome)
    }

    fn describe_input(&self, input: &[u8]) -> String {
        let (text, hex) = (String::from_utf8_lossy(input), hex::encode(input));
        format!("{} of {} bytes\n{text:?}\n{hex}", self.name, input.len())
    }

    fn generate(&self, rng: &mut StdRng) -> Vec<u8> {
        let mut input = self.corpus.choose(rng).cloned().unwrap_or_default();
        for _ in 0..rng.random_range(1..=MUTATIONS_MAX) {
            self.mutate(&mut input, rng);
        }
        input.truncate(INPUT_MAX);
        input
    }

    fn mutate(&self, input: &mut Vec<u8>, rng: &mut StdRng) {
        let (start, end) = span(input.len(), rng);
        match rng.random_range(0..13) {
            0 => {
                if let Some(byte) = input.get_mut(start) {
                    *byte ^= 1_u8 << rng.random_range(0..8);
                }
            }
            1 => {
                if let Some(byte) = input.get_mut(start) {
                    *byte = rng.random();
                }
            }
            2 => input.truncate(start),
            3 => drop(input.drain(start..end)),
            4 => {
                let piece = input[start..end].to_vec();
                let times = 1_usize << rng.random_range(0..8);
                let many = piece.repeat(times.min(INPUT_MAX / piece.len().max(1)));
                drop(input.splice(end..end, many));
            }
            5 => drop(input.splice(start..end, number_bytes(rng))),
            6 => {
                let bytes = number_bytes(rng);
                let end = start.saturating_add(bytes.len()).min(input.len());
                drop(input.splice(start..end, bytes));
            }
            7 | 8 => {
                let end = if rng.random() { start } else { end };
                let word = self.words.choose(rng).cloned().unwrap_or_default();
                drop(input.splice(start..end, word));
            }
            9 => {
                let other = self.corpus.choose(rng).map_or(&[][..], Vec::as_slice);
                let (from, to) = span(other.len(), rng);
                drop(input.splice(start..end, other[from..to].iter().copied()));
            }
            10 => {
                let number = BOUNDARY_VALUES.choose(rng).copied().unwrap_or_default();
                drop(input.splice(start..end, number.to_string().into_bytes()));
            }
            11 => {
                if let Some(byte) = input.get_mut(start) {
                    let by: u8 = rng.random_range(1..4);
                    *byte =
                        if rng.random() { byte.wrapping_add(by) } else { byte.wrapping_sub(by) };
                }
            }
            _ => {
                let piece: Vec<u8> = input.drain(start..end).collect();
                let at = rng.random_range(0..=input.len());
                drop(input.splice(at..at, piece));
            }
        }
    }
}

/// Picks a random, usually short, range within `length` bytes.
fn span(length: usize, rng: &mut StdRng) -> (usize, usize) {
    let start = rng.random_range(0..=length);
    let length_max = if rng.random_ratio(1, 8) { length - start } else { (length - start).min(16) };
    (start, start + rng.random_range(0..=length_max))
}

/// Encodes a boundary value with a random width and byte order.
fn number_bytes(rng: &mut StdRng) -> Vec<u8> {
    let number = BOUNDARY_VALUES.choose(rng).copied().unwrap_or_default();
    let width = [1, 2, 4, 8].choose(rng).copied().unwrap_or(8);
    match rng.random() {
        true => number.to_le_bytes()[..width].to_vec(),
        false => number.to_be_bytes()[8 - width..].to_vec(),
    }
}

/// Returns the total number of bytes that this thread has allocated.
fn allocated() -> u64 {
    tikv_jemalloc_ctl::thread::allocatedp::read().map_or(0, |counter| counter.get())
}

/// Normalizes an outcome by removing the parts that vary between inputs: numbers and quoted text.
fn normalize_outcome(outcome: &str) -> String {
    let (mut quote, mut before) = (None, ' ');
    let retained = outcome.chars().filter(|c| {
        let opens = matches!(c, '`' | '"') || (*c == '\'' && !before.is_alphanumeric());
        before = *c;
        match quote {
            Some(end) if end == *c => quote = None,
            None if opens => quote = Some(*c),
            _ => {}
        }
        quote.is_none() && (c.is_ascii_alphabetic() || *c == ' ')
    });
    retained.take(90).collect()
}

/// Decodes a stored value and checks that its encoding is stable across a round trip.
pub fn check_stored<T: Format>(bytes: &[u8]) -> Result<T, String> {
    let value = decode_format::<T>(bytes).map_err(|error| error.to_string())?;
    let again = encode_format(&value).unwrap();
    let twice = decode_format::<T>(&again).unwrap();
    assert_eq!(encode_format(&twice).unwrap(), again);
    Ok(value)
}

/// Decodes a message and checks that its encoding is stable across a round trip.
pub fn check_message<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let value = decode_message::<T>(bytes).map_err(|error| error.to_string())?;
    let again = encode_message(&value).unwrap();
    let twice = decode_message::<T>(&again).unwrap();
    assert_eq!(encode_message(&twice).unwrap(), again);
    Ok(value)
}

/// Describes the outcome of parsing an input.
pub fn outcome_of<T, E: std::fmt::Display>(result: Result<T, E>) -> String {
    result.map_or_else(|error| error.to_string(), |_| "accepted".to_owned())
}

/// Fuzzes the decoder of a stored type.
pub fn stored_values<T: Format>(name: &'static str, values: &[T]) {
    let corpus: Vec<_> = values.iter().map(|value| encode_format(value).unwrap()).collect();
    Target::binary(name, corpus).run(|bytes| outcome_of(check_stored::<T>(bytes)));
}

/// Fuzzes the decoder of a message type.
pub fn messages<T: Serialize + DeserializeOwned>(name: &'static str, values: &[T]) {
    let corpus: Vec<_> = values.iter().map(|value| encode_message(value).unwrap()).collect();
    Target::binary(name, corpus).run(|bytes| outcome_of(check_message::<T>(bytes)));
}

/// Parses a line with the method and target, followed by header lines. Returns `None` if an HTTP
/// server would reject the request.
pub fn parse_request_headers(lines: &[u8]) -> Option<http::request::Parts> {
    let mut lines = lines.split(|byte| *byte == b'\n');
    let (method, target) = std::str::from_utf8(lines.next()?).ok()?.split_once(' ')?;
    let mut request = http::Request::builder().method(method).uri(target);
    for line in lines.filter(|line| !line.is_empty()) {
        let at = line.iter().position(|byte| *byte == b':')?;
        request = request.header(&line[..at], line[at + 1..].trim_ascii());
    }
    Some(request.body(()).ok()?.into_parts().0)
}

/// Loads a file from `tests/fixtures`, written by this release or an older one.
pub fn fixture(name: &str) -> Vec<u8> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures").join(name);
    hex::decode(std::fs::read_to_string(path).unwrap().trim()).unwrap()
}

#[test]
fn harness_detects_panics_and_excessive_allocation() {
    let found = |read: fn(&[u8]) -> String| {
        let target = || Target::binary("a bad reader", [vec![0; 4]]);
        catch_unwind(AssertUnwindSafe(|| target().run(read))).is_err()
    };

    assert!(found(|bytes| format!("{}", 100 / u32::from(*bytes.first().unwrap_or(&1)))));
    assert!(found(|bytes| {
        let length = bytes.first_chunk::<4>().map_or(0, |length| u32::from_be_bytes(*length));
        format!("{}", Vec::<u8>::with_capacity(length as usize / 16).capacity())
    }));
    assert!(!found(|bytes| bytes.len().to_string()));
}

/// Loads several fixtures in format 1.
pub fn fixtures(names: &[&str]) -> Vec<Vec<u8>> {
    names.iter().map(|name| fixture(&format!("format-1/{name}.hex"))).collect()
}
