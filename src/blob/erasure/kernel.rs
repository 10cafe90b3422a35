//! Selection of the Reed-Solomon implementation at run time: it is the SIMD code of the
//! `reed-solomon-erasure` crate if this CPU can run that code, and portable Rust otherwise. Both
//! implementations compute the same bytes.
//!
//! The crate compiles its SIMD code for the CPU that `RUST_REED_SOLOMON_ERASURE_ARCH` names, and
//! never checks the CPU that it runs on. `.cargo/config.toml` sets that variable, but
//! `cargo install --git` ignores the file, and the crate then compiles for Haswell (AVX2).

use bytes::Bytes;
use reed_solomon_erasure::galois_8::Field as Accelerated;
use reed_solomon_erasure::{Error, Field, ReedSolomon};

use quorate_base::env::log;
use quorate_base::types::Code;

use super::parity::ParityMatrix;

/// The crate's GF(2^8) without its SIMD code: slices are multiplied by the trait's default methods.
pub(super) struct Portable;

impl Field for Portable {
    const ORDER: usize = Accelerated::ORDER;
    type Elem = u8;

    fn add(a: u8, b: u8) -> u8 {
        Accelerated::add(a, b)
    }

    fn mul(a: u8, b: u8) -> u8 {
        Accelerated::mul(a, b)
    }

    fn div(a: u8, b: u8) -> u8 {
        Accelerated::div(a, b)
    }

    fn exp(a: u8, n: usize) -> u8 {
        Accelerated::exp(a, n)
    }

    fn zero() -> u8 {
        Accelerated::zero()
    }

    fn one() -> u8 {
        Accelerated::one()
    }

    fn nth_internal(n: usize) -> u8 {
        Accelerated::nth_internal(n)
    }
}

/// An encoder and decoder for one erasure code.
pub(super) enum Kernel {
    Accelerated(ReedSolomon<Accelerated>, Option<ParityMatrix>),
    Portable(ReedSolomon<Portable>),
}

impl Kernel {
    /// Creates the fastest implementation that this CPU can run.
    pub(super) fn new(code: Code) -> Result<Self, Error> {
        let (data, parity) = (code.data(), code.parity());
        if can_run_simd_code() {
            let coder = ReedSolomon::new(data, parity)?;
            let matrix = ParityMatrix::of(&coder);
            return Ok(Self::Accelerated(coder, matrix));
        }
        log::warn!(
            %code,
            "selected the slow portable erasure coder because this CPU cannot run the binary's \
             SIMD code; rebuild with RUST_REED_SOLOMON_ERASURE_ARCH=nehalem to require only \
             SSE4.2"
        );
        ReedSolomon::new(data, parity).map(Self::Portable)
    }

    /// Returns the encoder that needs only one pass over the data, if this CPU can run it.
    pub(super) const fn one_pass(&self) -> Option<&ParityMatrix> {
        match self {
            Self::Accelerated(_, matrix) => matrix.as_ref(),
            Self::Portable(_) => None,
        }
    }

    /// Computes `parity` from `data`.
    pub(super) fn encode_sep(
        &self,
        data: &[impl AsRef<[u8]>],
        parity: &mut [impl AsRef<[u8]> + AsMut<[u8]>],
    ) -> Result<(), Error> {
        match self {
            Self::Accelerated(coder, _) => coder.encode_sep(data, parity),
            Self::Portable(coder) => coder.encode_sep(data, parity),
        }
    }

    /// Overwrites `sum` with a linear combination of `inputs`, none of which may be longer. Short
    /// inputs are treated as zero-padded.
    pub(super) fn combine(&self, coefficients: &[u8], inputs: &[Bytes], sum: &mut [u8]) {
        sum.fill(0);
        for (&factor, input) in coefficients.iter().zip(inputs).filter(|(_, it)| !it.is_empty()) {
            let sum = &mut sum[..input.len()];
            match self {
                Self::Accelerated(..) => Accelerated::mul_slice_add(factor, input, sum),
                Self::Portable(_) => Portable::mul_slice_add(factor, input, sum),
            }
        }
    }

    /// Fills in the missing chunks of a stripe.
    pub(super) fn reconstruct(&self, chunks: &mut [Option<Vec<u8>>]) -> Result<(), Error> {
        match self {
            Self::Accelerated(coder, _) => coder.reconstruct(chunks),
            Self::Portable(coder) => coder.reconstruct(chunks),
        }
    }
}

#[cfg(target_arch = "x86_64")]
fn can_run_simd_code() -> bool {
    let is_nehalem = is_x86_feature_detected!("sse4.2") && is_x86_feature_detected!("popcnt");
    let is_haswell = is_x86_feature_detected!("avx2")
        && is_x86_feature_detected!("bmi1")
        && is_x86_feature_detected!("bmi2")
        && is_x86_feature_detected!("movbe");
    // Any other value is treated like the crate's default.
    is_haswell || (is_nehalem && option_env!("RUST_REED_SOLOMON_ERASURE_ARCH") == Some("nehalem"))
}

/// Every AArch64 CPU has NEON, and `Cargo.toml` enables the crate's C code nowhere else.
#[cfg(not(target_arch = "x86_64"))]
const fn can_run_simd_code() -> bool {
    true
}

#[cfg(test)]
mod tests {
    use reed_solomon_erasure::ReedSolomon;

    use super::Kernel;
    use quorate_base::types::Code;

    #[test]
    fn combination_pads_short_inputs_and_overwrites_its_output() {
        let inputs = [&[1, 2, 0x80][..], &[5], &[]].map(super::Bytes::from_static);
        let selected = Kernel::new(Code::new(3, 1).unwrap()).unwrap();

        for kernel in [selected, Kernel::Portable(ReedSolomon::new(3, 1).unwrap())] {
            let mut sum = [0xaa; 4];
            kernel.combine(&[2, 1, 9], &inputs, &mut sum);
            assert_eq!(sum, [2 ^ 5, 4, 0x1d, 0]);
        }
    }

    #[test]
    fn the_portable_kernel_computes_the_same_bytes_as_the_selected_one() {
        for (data, parity) in [(2, 1), (4, 2), (16, 4)] {
            let code = Code::new(data, parity).unwrap();
            let portable = Kernel::Portable(ReedSolomon::new(code.data(), code.parity()).unwrap());
            let chunk = |seed: u8| (0..=255_u8).map(|at| at.wrapping_mul(seed) ^ seed).collect();
            let chunks: Vec<Vec<u8>> = (1..=data).map(chunk).collect();
            let encode = |kernel: &Kernel| {
                let mut parity = vec![vec![0_u8; 256]; code.parity()];
                kernel.encode_sep(&chunks, &mut parity).unwrap();
                parity
            };

            let expected = encode(&Kernel::new(code).unwrap());
            assert_eq!(encode(&portable), expected);

            let stripe: Vec<_> = chunks.iter().cloned().chain(expected).map(Some).collect();
            let mut degraded = stripe.clone();
            degraded[..code.parity()].fill(None);
            portable.reconstruct(&mut degraded).unwrap();
            assert_eq!(degraded, stripe);
        }
    }
}
