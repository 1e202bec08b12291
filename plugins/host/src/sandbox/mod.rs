//! Turns an untrusted WebAssembly file, the *upload*, into a [`Policy`] that can be called within
//! fixed limits. Only this module uses wasmtime.
//!
//! **Compiling.** A child process parses and compiles the upload, so a parser or compiler that
//! loops, allocates without end or panics takes down only that child. The parent then loads the
//! child's native code, which is the only `unsafe` code of the service. The limits depend on the
//! upload's [`Tier`], which is its size class.
//!
//! **Calling.** A policy has no imports, so it can reach no file, network or clock. Its work is
//! limited by *fuel*, of which each instruction uses about one unit, and by time as a backstop. A
//! call that times out is retried once, so that load on the machine does not make a policy fail. An
//! upload that is a single core module is called without its component wrapper, which is faster
//! (`direct`).
//!
//! **Isolation.** No call can see anything of an earlier one. An upload gets a new instance for
//! each call. The instance of a built-in policy is reset instead (`direct::reuse`).
//!
//! **Interface versions.** Version 0.2.0 of the policy interface only adds exports to version
//! 0.1.0. The result of its `prepare` export stays in each node's memory, so a policy can change
//! that format freely.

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

/// The wasmtime engine for each set of limits. Each is started when its first policy is loaded.
static RUNTIMES: Mutex<Vec<Arc<Runtime>>> = Mutex::new(Vec::new());
/// One mutex for each tier, so that only one upload of a tier is compiled at a time. That bounds
/// the memory of the child processes. A built-in policy takes no mutex: it is known to be small,
/// and an operator may need it urgently, for example to freeze deployments.
static COMPILERS: [Mutex<()>; 2] = [const { Mutex::new(()) }; 2];

/// Multiplies the compiler's CPU time, because a development build compiles about three times slower.
/// The limit on elapsed time stays, so that an upload still gets its answer while the client waits.
const BUILD_CPU_FACTOR: u32 = if cfg!(debug_assertions) { 3 } else { 1 };

/// Loads policies. It starts no thread and reserves no memory until the first policy is loaded.
#[derive(Debug, Clone)]
pub struct Sandbox {
    large: bool,
    /// The flags that the error for a large file tells the user to give.
    large_flags: &'static str,
    cache: Option<Cache>,
}

impl Sandbox {
    /// Makes a sandbox without a cache. With `large`, it also accepts files of [`Tier::Large`].
    #[must_use]
    pub fn new(large: bool) -> Self {
        crate::platform::keep_program();
        Self { large, large_flags: "--large-policies", cache: None }
    }

    /// Names other flags than that of `leasehold serve` in the error for a large file.
    #[must_use]
    pub fn with_large_flags(self, large_flags: &'static str) -> Self {
        Self { large_flags, ..self }
    }

    /// Caches the compiled code of large policies on disk. Standard policies compile too quickly to
    /// need that.
    #[must_use]
    pub fn with_cache(self, cache: Option<Cache>) -> Self {
        Self { cache, ..self }
    }

    /// The size of the cache on disk.
    #[must_use]
    pub fn cache_bytes(&self) -> u64 {
        self.cache.as_ref().map_or(0, Cache::bytes)
    }

    /// The size of the largest upload that this sandbox loads.
    #[must_use]
    pub fn upload_bytes(&self) -> usize {
        if self.large { Tier::Large } else { Tier::Standard }.limits().upload_bytes
    }

    /// Checks, compiles and links an upload, in the stages that [`Step`] lists. The upload is a
    /// component, or a core module with the exports of the policy interface.
    ///
    /// Blocks the thread, also while another upload of its tier is compiled. When the running
    /// program is started with the argument [`COMPILE_COMMAND`], it must call [`compile_main`].
    pub fn load(&self, upload: &[u8]) -> Result<Policy, Rejection> {
        self.load_within(upload, 1)
    }

    /// Like [`Self::load`], but with more time to compile, for a policy that the cluster has
    /// already stored. The node that accepted it may have been faster or less busy than this one.
    pub(crate) fn load_stored(&self, upload: &[u8]) -> Result<Policy, Rejection> {
        /// The speeds of two members' processors rarely differ by more than this factor.
        const TIME_FACTOR: u32 = 4;
        self.load_within(upload, TIME_FACTOR)
    }

    fn load_within(&self, upload: &[u8], time_factor: u32) -> Result<Policy, Rejection> {
        if let Some(mut problem) =
            Problem::above("bytes in the policy file", upload.len(), self.upload_bytes())
        {
            if upload.len() <= Tier::Large.limits().upload_bytes {
                problem.message += "; a policy of this size needs ";
                problem.message += self.large_flags;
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
        // Check the cache again: the thread that held the mutex may have compiled the same upload.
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

    /// The upload's entry in the cache, if it is a large policy and the cache is usable.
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
    hex::encode(Sha256::digest(upload))
}
