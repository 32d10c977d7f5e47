//! `wattle:passwords/hashing`, computed by the node within the limits of the calling component.

mod turns;

use std::num::NonZeroU32;
use std::sync::Arc;

use argon2::password_hash::Error as HashError;
use argon2::{Algorithm, Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier, Version};
use ring::{digest, pbkdf2};
use wasmtime::component::{HasSelf, Linker};
use wasmtime_wasi::WasiView as _;
use wasmtime_wasi::p2::bindings::random::random::Host as _;
use wattle_runtime_wasi::StoreData;

use self::turns::Turn;
use self::wattle::passwords::hashing::{self, Digest, Error};
use crate::actor::Shared;
use crate::state::State;

wasmtime::component::bindgen!({
    path: "../contracts/wit/wattle-passwords-0.1.0",
    world: "wattle:passwords/imports",
    imports: { default: async | trappable },
});

/// The version of the WIT that the bindings are generated from.
pub(super) const VERSION: &str = "0.1.0";

/// The cost of new hashes, which is OWASP's recommendation: memory in KiB, passes and lanes.
const NEW_COST: (u32, u32, u32) = (19 << 10, 2, 1);

/// Length of a new salt, in bytes.
const SALT_BYTES: u64 = 16;

/// Maximum length of a password, a salt and a derived key, in bytes. Waiting calls hold them in host memory.
const MAX_BYTES: usize = 64 << 10;

/// Maximum of Argon2's memory times its passes, in KiB. A hash can't be interrupted, so this and
/// [`MAX_PBKDF2_ROUNDS`] bound the work that outlasts a cancelled call to a few seconds.
const MAX_ARGON2_KIB: u64 = 4 << 20;

/// Maximum number of Argon2's lanes, as in the PHC string format.
const MAX_LANES: u32 = 255;

/// Maximum of PBKDF2's iterations times the blocks of its output.
const MAX_PBKDF2_ROUNDS: u64 = 10_000_000;

/// The virtual time of one step in a simulation, in nanoseconds.
const SIMULATED_STEP_NANOS: u64 = 500;

pub(super) fn add(linker: &mut Linker<StoreData>) -> wasmtime::Result<()> {
    hashing::add_to_linker::<_, HasSelf<_>>(linker, |data| data)
}

/// The outer error traps the component. The inner one is returned to it.
type Outcome<T> = wasmtime::Result<Result<T, Error>>;

impl hashing::Host for StoreData {
    async fn hash(&mut self, password: Vec<u8>) -> Outcome<String> {
        let state = State::of(self)?;
        let salt = state.ctx().ctx.random().get_random_bytes(SALT_BYTES)?;
        run(state, Job::hash(password, salt)).await
    }

    async fn verify(&mut self, password: Vec<u8>, hash: String) -> Outcome<bool> {
        run(State::of(self)?, Job::verify(password, hash)).await
    }

    async fn pbkdf2(
        &mut self,
        digest: Digest,
        password: Vec<u8>,
        salt: Vec<u8>,
        iterations: u32,
        length: u32,
    ) -> Outcome<Vec<u8>> {
        run(State::of(self)?, Job::pbkdf2(digest, password, salt, iterations, length)).await
    }
}

/// Computes `job` on a thread of its own, once its app has a turn. A call that ends while it waits costs nothing.
async fn run<T: Send + 'static>(state: &mut State, job: Result<Job<T>, Error>) -> Outcome<T> {
    state.count_host_call();
    let job = match job.and_then(|job| check_memory(state, job.memory).map(|()| job)) {
        Ok(job) => job,
        Err(error) => return Ok(Err(error)),
    };
    let actor = Arc::clone(state.actor());
    if let Some(clock) = actor.host_services.clock_and_random() {
        // A simulation has no threads.
        clock.sleep_until(clock.monotonic().saturating_add(job.steps * SIMULATED_STEP_NANOS)).await;
        return Ok((job.compute)());
    }
    let turn = Turn::of(&actor.id.app).await?;
    let memory = match Reservation::new(actor, job.memory) {
        Ok(memory) => memory,
        Err(error) => return Ok(Err(error)),
    };
    let computed = tokio::task::spawn_blocking(move || {
        // The thread releases both, because it may outlast the call.
        let _held = (memory, turn);
        (job.compute)()
    });
    Ok(computed.await?)
}

/// A computation whose arguments are valid, and whose cost is within the fixed limits.
struct Job<T> {
    /// The memory that it needs, in bytes.
    memory: usize,
    /// The number of Argon2's blocks or PBKDF2's rounds that it computes.
    steps: u64,
    compute: Box<dyn FnOnce() -> Result<T, Error> + Send>,
}

impl<T> Job<T> {
    fn argon2(
        (memory_kib, passes, lanes): (u32, u32, u32),
        compute: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<Self, Error> {
        let steps = u64::from(memory_kib) * u64::from(passes);
        if steps > MAX_ARGON2_KIB {
            return Err(Error::TooCostly(format!(
                "the hash has m={memory_kib} and t={passes}, and the limit for memory times passes \
                 is {MAX_ARGON2_KIB} KiB"
            )));
        }
        if lanes > MAX_LANES {
            let why = format!("the hash has p={lanes}, and the limit is {MAX_LANES} lanes");
            return Err(Error::TooCostly(why));
        }
        let memory = (memory_kib as usize).saturating_mul(1 << 10);
        Ok(Self { memory, steps, compute: Box::new(compute) })
    }
}

impl Job<String> {
    fn hash(password: Vec<u8>, salt: Vec<u8>) -> Result<Self, Error> {
        check_length("password", password.len())?;
        let (memory_kib, passes, lanes) = NEW_COST;
        let params = Params::new(memory_kib, passes, lanes, None).map_err(failure)?;
        Self::argon2(NEW_COST, move || {
            let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
            Ok(argon2.hash_password_with_salt(&password, &salt).map_err(failure)?.to_string())
        })
    }
}

impl Job<bool> {
    fn verify(password: Vec<u8>, hash: String) -> Result<Self, Error> {
        check_length("password", password.len())?;
        if !hash.starts_with("$argon2") {
            return Err(malformed("it does not begin with `$argon2`"));
        }
        let mut hash = PasswordHash::new(&hash).map_err(malformed)?;
        // In each of the following cases, the library would report a wrong password.
        if hash.salt.is_none() || hash.hash.is_none() {
            return Err(malformed("its salt or its output is missing"));
        }
        if hash.params.get("keyid").is_some() {
            return Err(malformed("it was made with a secret key"));
        }
        let cost = |name: &str| {
            // Of a repeated parameter, the library uses the last value.
            let last = hash.params.iter().filter(|(own, _)| own.as_str() == name).last();
            let value = last.and_then(|(_, value)| value.decimal().ok());
            value.ok_or_else(|| malformed(format!("`{name}` is missing, or is no 32-bit number")))
        };
        let cost = (cost("m")?, cost("t")?, cost("p")?);
        // Only the first version of Argon2 leaves out its number.
        hash.version.get_or_insert(Version::V0x10.into());
        Self::argon2(cost, move || match Argon2::default().verify_password(&password, &hash) {
            Ok(()) => Ok(true),
            Err(HashError::PasswordInvalid) => Ok(false),
            Err(error) => Err(failure(error)),
        })
    }
}

impl Job<Vec<u8>> {
    fn pbkdf2(
        digest: Digest,
        password: Vec<u8>,
        salt: Vec<u8>,
        iterations: u32,
        length: u32,
    ) -> Result<Self, Error> {
        let length = length as usize;
        check_length("password", password.len())?;
        check_length("salt", salt.len())?;
        check_length("derived key", length)?;
        let iterations = NonZeroU32::new(iterations)
            .ok_or_else(|| Error::Invalid("PBKDF2 needs at least one iteration".into()))?;
        let (algorithm, block_bytes) = match digest {
            Digest::Sha1 => (pbkdf2::PBKDF2_HMAC_SHA1, digest::SHA1_OUTPUT_LEN),
            Digest::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Digest::Sha384 => (pbkdf2::PBKDF2_HMAC_SHA384, digest::SHA384_OUTPUT_LEN),
            Digest::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let steps = u64::from(iterations.get()) * length.div_ceil(block_bytes) as u64;
        if steps > MAX_PBKDF2_ROUNDS {
            return Err(Error::TooCostly(format!(
                "PBKDF2 with {iterations} iterations for each {block_bytes} bytes of the key takes \
                 {steps} iterations, and the limit is {MAX_PBKDF2_ROUNDS}"
            )));
        }
        let compute = move || {
            let mut key = vec![0; length];
            pbkdf2::derive(algorithm, iterations, &salt, &password, &mut key);
            Ok(key)
        };
        Ok(Self { memory: length, steps, compute: Box::new(compute) })
    }
}

/// Memory that counts towards the total of a component's instances until it is dropped.
struct Reservation {
    actor: Arc<Shared>,
    bytes: usize,
}

impl Reservation {
    fn new(actor: Arc<Shared>, bytes: usize) -> Result<Self, Error> {
        if actor.take_memory(bytes) {
            return Ok(Self { actor, bytes });
        }
        Err(Error::TooCostly(format!(
            "the hash needs {} MiB of memory, and the instances of {} are at their total limit of \
             {} MiB; try again later",
            bytes.div_ceil(1 << 20),
            actor.id,
            actor.limits.memory_together >> 20
        )))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.actor.give_memory_back(self.bytes);
    }
}

/// Checks that `bytes` fit beside the instance's own memory, which can't grow while it waits for the hash.
fn check_memory(state: &State, bytes: usize) -> Result<(), Error> {
    if bytes <= state.memory_left() {
        return Ok(());
    }
    Err(Error::TooCostly(format!(
        "the hash needs {} MiB of memory, and {} has {} MiB left of its limit of {} MiB; raise \
         `limits.memory`",
        bytes.div_ceil(1 << 20),
        state.actor().id,
        state.memory_left() >> 20,
        state.actor().limits.memory >> 20
    )))
}

fn check_length(what: &str, bytes: usize) -> Result<(), Error> {
    if bytes <= MAX_BYTES {
        return Ok(());
    }
    Err(Error::TooCostly(format!("the {what} has {bytes} bytes, and the limit is {MAX_BYTES}")))
}

/// The message leaves out the hash, which may be a password in the wrong argument.
fn malformed(why: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("the hash is not a PHC string of Argon2 that can be verified: {why}"))
}

fn failure(error: impl Into<HashError>) -> Error {
    match error.into() {
        HashError::OutOfMemory => Error::TooCostly("the node has no memory for the hash".into()),
        error => malformed(error),
    }
}
