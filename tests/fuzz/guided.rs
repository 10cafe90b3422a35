//! Coverage-guided driver for the fuzz targets, used by `tests/fuzz/guided.sh`.
//!
//! libFuzzer selects and mutates the inputs. It saves those that add coverage to a corpus
//! directory, from which the next run continues. [`Target::check`] defines what counts as a
//! failure. Each process runs one target.
#![expect(unsafe_code, reason = "libFuzzer is a C++ library that passes inputs as raw pointers")]

use std::cell::Cell;
use std::ffi::{CString, c_char, c_int};
use std::path::Path;
use std::ptr;

use libfuzzer_sys as _;

use super::{DEFAULT_SECONDS, INPUT_MAX, Target};

type Read<'a> = &'a mut dyn FnMut(&[u8]) -> String;

unsafe extern "C" {
    fn LLVMFuzzerRunDriver(
        count: *mut c_int,
        arguments: *mut *mut *mut c_char,
        read: extern "C" fn(*const u8, usize) -> c_int,
    ) -> c_int;
}

thread_local! {
    /// The target and parser that the driver is running on this thread.
    static RUNNING: Cell<*mut (&'static Target, Read<'static>)> =
        const { Cell::new(ptr::null_mut()) };
}

/// Symbol that the libFuzzer binding requires at link time. The driver uses a different callback.
#[unsafe(no_mangle)]
#[expect(improper_ctypes_definitions, reason = "the binding declares this signature")]
extern "C" fn rust_fuzzer_test_input(_input: &[u8]) -> i32 {
    unreachable!("the driver uses a different callback")
}

/// Checks one input. A panic cannot unwind out of this function, so it aborts the process, and
/// libFuzzer saves the input.
extern "C" fn read_one(input: *const u8, length: usize) -> c_int {
    // SAFETY: `input` is valid for `length` bytes until this function returns. It may be null if
    // `length` is zero.
    let input =
        if length == 0 { &[] } else { unsafe { std::slice::from_raw_parts(input, length) } };
    // SAFETY: `run` is blocked on this thread, holds both borrows for that time, and does not use
    // them.
    let (target, read) = unsafe { &mut *RUNNING.get() };
    target.check(input, read);
    0
}

/// Writes the target's seed corpus and dictionary to `directory` if `FUZZ_TARGET` is unset. If that
/// variable names this target, fuzzes it for `FUZZ_SECONDS` and exits the process.
pub(super) fn run(target: &Target, directory: &Path, read: Read<'_>) {
    let name = target.name.replace(' ', "-");
    let (corpus, words) = (directory.join(&name), directory.join(format!("{name}.words")));
    match std::env::var("FUZZ_TARGET") {
        Err(_) => {
            write_seed_files(target, &corpus, &words);
            let thread = std::thread::current();
            println!("target {name} {}", thread.name().unwrap_or_default());
        }
        Ok(chosen) if chosen == name => fuzz(directory, [&corpus, &words], &mut (target, read)),
        Ok(_) => {}
    }
}

fn write_seed_files(target: &Target, corpus: &Path, words: &Path) {
    std::fs::create_dir_all(corpus).unwrap();
    for (number, input) in target.corpus.iter().enumerate() {
        std::fs::write(corpus.join(format!("own-{number}")), input).unwrap();
    }
    let quoted = |word: &Vec<u8>| {
        let bytes: String = word.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        format!("\"{bytes}\"\n")
    };
    std::fs::write(words, target.words.iter().map(quoted).collect::<String>()).unwrap();
}

fn fuzz(directory: &Path, [corpus, words]: [&Path; 2], running: &mut (&Target, Read<'_>)) {
    let seconds = std::env::var("FUZZ_SECONDS").unwrap_or_else(|_| DEFAULT_SECONDS.to_string());
    let arguments = [
        "fuzz".to_owned(),
        format!("-max_total_time={seconds}"),
        format!("-max_len={INPUT_MAX}"),
        format!("-dict={}", words.display()),
        format!("-artifact_prefix={}/found-", directory.display()),
        "-use_value_profile=1".to_owned(),
        "-print_final_stats=1".to_owned(),
        corpus.display().to_string(),
    ];
    let arguments = arguments.map(|argument| CString::new(argument).unwrap());
    let mut pointers: Vec<_> = arguments.iter().map(|text| text.as_ptr().cast_mut()).collect();
    let mut count = c_int::try_from(pointers.len()).unwrap();
    pointers.push(ptr::null_mut());
    let mut pointers = pointers.as_mut_ptr();

    RUNNING.set(ptr::from_mut(running).cast());
    // SAFETY: there are `count` arguments. The arguments and the value that `RUNNING` points to
    // outlive the driver call. libFuzzer calls `read_one` only on this thread.
    let status = unsafe { LLVMFuzzerRunDriver(&raw mut count, &raw mut pointers, read_one) };
    std::process::exit(status);
}
