//! Turns untrusted bytes into a policy that can be called within fixed limits.
//!
//! A child process parses and compiles an upload, so a parser or compiler that loops, grows or
//! panics ends only that child. No other module names wasmtime.
//!
//! No call can see anything of an earlier one. An upload gets a new instance for each call. The
//! instance of a built-in policy is reset instead (`direct::reuse`).
//!
//! Loading the child's output is the only `unsafe` code of the service. An instance has no imports, and
//! fuel is its limit. A call that times out is retried once, so that load on the machine makes no
//! policy fail. An upload that is one core module is called without its component (`direct`).
//!
//! Version 0.2.0 of the interface only adds exports to version 0.1.0.
//! What its `prepare` returns stays in each node's memory, so that is no stored format.

mod cache;
mod checkpoints;
mod child;
mod code;
mod compile;
mod direct;
mod errors;
mod inspect;
mod last_words;
mod limits;
mod meter;
mod policy;
mod runtime;
mod sections;
mod state_exports;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod ticker;
mod values;

pub use cache::Cache;
pub use child::{COMPILE_COMMAND, compile_main};
pub use compile::start_compiler_with;
pub use errors::{Failure, FailureKind, LastWords, Problem, Rejection, Step};
pub use limits::{Budget, Limits, Tier};
pub use policy::{Evaluation, Policy};
pub use values::{Needs, Prepared};

use cache::Slot;
use compile::Artifact;
use parking_lot::Mutex;
use runtime::Runtime;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// The runtime of each set of limits, from its first policy on.
static RUNTIMES: Mutex<Vec<Arc<Runtime>>> = Mutex::new(Vec::new());
/// One upload of each tier is compiled at a time, which bounds the memory of the children. A built-in
/// policy is known to be small and waits for nobody, because a freeze may need it.
static COMPILERS: [Mutex<()>; 2] = [const { Mutex::new(()) }; 2];

/// Multiplies the compiler's CPU time, because a development build compiles about three times slower.
/// The limit on elapsed time stays, so that an upload still gets its answer while the client waits.
const BUILD_CPU_FACTOR: u32 = if cfg!(debug_assertions) { 3 } else { 1 };

/// Loads policies. It costs nothing before the first one.
#[derive(Debug, Clone)]
pub struct Sandbox {
    large: bool,
    cache: Option<Cache>,
}

impl Sandbox {
    /// `large` admits the large tier too.
    #[must_use]
    pub fn new(large: bool) -> Self {
        crate::platform::keep_program();
        Self { large, cache: None }
    }

    /// Keeps the code of large policies. The others compile in a moment.
    #[must_use]
    pub fn with_cache(self, cache: Option<Cache>) -> Self {
        Self { cache, ..self }
    }

    /// The size of the kept code.
    #[must_use]
    pub fn cache_bytes(&self) -> u64 {
        self.cache.as_ref().map_or(0, Cache::bytes)
    }

    /// The size of the largest upload that this sandbox loads.
    #[must_use]
    pub fn upload_bytes(&self) -> usize {
        if self.large { Tier::Large } else { Tier::Standard }.limits().upload_bytes
    }

    /// Takes a component, or a core module with the exports of the world, through every [`Step`].
    ///
    /// Blocks, also while another upload of its tier is compiled. The running program must answer
    /// [`COMPILE_COMMAND`] with [`compile_main`].
    pub fn load(&self, upload: &[u8]) -> Result<Policy, Rejection> {
        self.load_within(upload, 1)
    }

    /// The same for a policy that the cluster has accepted, perhaps on a faster or less busy machine.
    pub(crate) fn load_stored(&self, upload: &[u8]) -> Result<Policy, Rejection> {
        /// The processors of two members rarely differ by more.
        const TIME_FACTOR: u32 = 4;
        self.load_within(upload, TIME_FACTOR)
    }

    fn load_within(&self, upload: &[u8], time_factor: u32) -> Result<Policy, Rejection> {
        if let Some(mut problem) =
            Problem::above("bytes in the policy file", upload.len(), self.upload_bytes())
        {
            if upload.len() <= Tier::Large.limits().upload_bytes {
                problem.message += "; a policy of this size needs --large-policies";
            }
            return Err(Rejection::new(Step::Size, problem));
        }
        let limits = Limits::of(upload);
        let slot = self.slot(upload, limits);
        let kept = || link(limits, &Artifact::Cached(slot.as_ref()?.read()?)).ok();
        if let Some(policy) = kept() {
            return Ok(policy);
        }
        let is_built_in = *limits == limits::BUILT_IN;
        let _compiler = (!is_built_in).then(|| COMPILERS[limits.tier as usize].lock());
        // The thread before this one may have compiled the same upload.
        if let Some(policy) = kept() {
            return Ok(policy);
        }
        let cpu_factor = time_factor * BUILD_CPU_FACTOR;
        let of_compiler = Limits {
            compile_cpu_seconds: limits.compile_cpu_seconds * u64::from(cpu_factor),
            compile_wall: limits.compile_wall * time_factor,
            ..*limits
        };
        let artifact = compile::in_child(upload, &of_compiler)?;
        let policy = link(limits, &artifact)?;
        if let Some(Err(error)) = slot.map(|slot| slot.write(artifact.code())) {
            self.warn_of_cache(&error);
        }
        Ok(policy)
    }

    fn slot(&self, upload: &[u8], limits: &Limits) -> Option<Slot> {
        let cache = self.cache.as_ref().filter(|_cache| limits.tier == Tier::Large)?;
        cache.slot(upload, limits).inspect_err(|error| self.warn_of_cache(error)).ok()
    }

    fn warn_of_cache(&self, error: &std::io::Error) {
        let dir = self.cache.as_ref().map(Cache::to_string);
        tracing::warn!(dir, %error, "the code of a policy is not kept, so each start compiles it");
    }
}

fn link(limits: &Limits, artifact: &Artifact) -> Result<Policy, Rejection> {
    let mut runtimes = RUNTIMES.lock();
    let runtime = match runtimes.iter().find(|runtime| runtime.limits == *limits) {
        Some(runtime) => Arc::clone(runtime),
        None => Arc::clone(runtimes.push_mut(Arc::new(Runtime::start(*limits)?))),
    };
    drop(runtimes);
    Policy::new(runtime, artifact)
}

/// The digest of an upload, as `sha256sum` prints it.
#[must_use]
pub fn sha256(upload: &[u8]) -> String {
    format!("{:x}", Sha256::digest(upload))
}
