//! Compiles a set of Rego files into a bundle: load-time validation, the bundle hash, and cached evaluation.

use crate::policy::purity::{forbidden, too_deep};
use crate::policy::recursion::recursive;
use aws_lc_rs::digest::{Context, SHA256};
use regorus::utils::limits::ExecutionTimerConfig;
use regorus::{Engine, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU32;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use thiserror::Error;
use tidegate_domain::PolicyAnswer;

/// Maximum total bytes of a bundle's files.
pub const SIZE_MAX_BYTES: usize = 256 << 10;
/// Wall-clock limit of one evaluation, in milliseconds. Exceeding it is a failure. The fallback answer is recorded,
/// because timing cannot be replayed.
pub const EVALUATION_MAX_MS: u64 = 100;
/// Maximum cached answers. When the cache is full, the lower half by hash is evicted.
const CACHE_MAX: usize = 1 << 18;
/// About half of all hashes are below this one.
const MIDDLE_HASH: [u8; 32] = [0x80; 32];
/// Maximum bracket nesting. The parser tries each bracket in two ways, so its time doubles with every level.
const NESTING_MAX: usize = 12;
/// The rule that is evaluated.
pub(crate) const RULE: &str = "data.tidegate.residency.decision";
/// The package that must declare it.
const PACKAGE: &str = "data.tidegate.residency";
/// The optional rule that can veto an economic move, and its package.
const ECONOMICS_RULE: &str = "data.tidegate.economics.decision";
const ECONOMICS_PACKAGE: &str = "data.tidegate.economics";

/// Why a bundle was rejected. Retrying with the same files will not help.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PolicyError {
    #[error("the bundle has no file; name at least one under `spec.files` of a document of kind Policy")]
    Empty,
    #[error("the bundle has {bytes} bytes, more than {SIZE_MAX_BYTES}; shorten it")]
    TooLarge { bytes: usize },
    /// A file uses an impure builtin. Lines count from 1.
    #[error("{file}:{line}: `{name}` is not allowed; a policy's result must depend only on its input")]
    Impure { file: String, line: usize, name: String },
    /// A file is not valid Rego, or refers to something undefined.
    #[error("{file}:{line}: {message}")]
    Compile {
        /// Path of the file. Empty if the error concerns the whole bundle.
        file: String,
        /// Line, from 1; 0 where it is not known.
        line: usize,
        message: String,
    },
    #[error("no file declares `decision` in `package tidegate.residency`")]
    NoDecision,
    #[error("the economics policy gives no answer; declare `decision` in `package tidegate.economics`")]
    NoEconomicsDecision,
}

/// A compiled policy. Answers are cached by input hash for the bundle's lifetime. The default bundle has no rules, so
/// it denies every move.
#[derive(Default)]
pub struct Bundle {
    hash: [u8; 32],
    files: Vec<(String, String)>,
    /// Whether the files declare [`ECONOMICS_RULE`].
    has_economics: bool,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    engine: Engine,
    cache: BTreeMap<[u8; 32], PolicyAnswer>,
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.files.iter().map(|(n, _)| n.as_str()).collect();
        f.debug_struct("Bundle").field("files", &names).finish_non_exhaustive()
    }
}

/// The result of one evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PolicyEvaluation {
    Fresh(PolicyAnswer),
    Cached(PolicyAnswer),
    /// Evaluation failed, or its result was undefined or malformed.
    Failed(String),
}

impl Bundle {
    /// Compiles `files`, given as (path, text) in any order.
    pub fn compile(mut files: Vec<(String, String)>) -> Result<Self, PolicyError> {
        files.sort();
        let (mut engine, packages) = engine(&files)?;
        let declares = |package: &str, rule: &str| {
            let mut in_package = files.iter().zip(&packages).filter(|(_, file_package)| *file_package == package);
            in_package.any(|((path, _), _)| engine.has_declared_rule_rooted_at(path, rule).unwrap_or(false))
        };
        if !declares(PACKAGE, "decision") {
            return Err(PolicyError::NoDecision);
        }
        let has_economics = declares(ECONOMICS_PACKAGE, "decision");
        // An economics policy without a `decision` would never be evaluated, and so would silently allow every move. If
        // the files look as though one was intended, that is an error.
        let is_intended = packages.iter().any(|file_package| file_package == ECONOMICS_PACKAGE)
            || declares("data.tidegate", "economics");
        if is_intended && !has_economics {
            return Err(PolicyError::NoEconomicsDecision);
        }
        engine.compile_with_entrypoint(&RULE.into()).map_err(|e| compile_error(&e.to_string()))?;
        let hash = hash(&files);
        Ok(Self { hash, files, has_economics, inner: Mutex::new(Inner { engine, cache: BTreeMap::new() }) })
    }

    /// SHA-256 over the sorted names and texts.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        self.hash
    }

    /// The sorted names and texts.
    #[must_use]
    pub fn files(&self) -> &[(String, String)] {
        &self.files
    }

    pub(crate) fn has_economics(&self) -> bool {
        self.has_economics
    }

    /// Evaluates the economics rule. Its inputs rarely repeat, so its answers are not cached.
    pub(crate) fn query_economics(&self, input: &str) -> Result<PolicyAnswer, String> {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        evaluate(&mut inner.engine, ECONOMICS_RULE, input).map_err(|why| why.0)
    }

    /// Evaluates one JSON input, given with its hash.
    pub(crate) fn query(&self, input: &str, input_hash: [u8; 32]) -> PolicyEvaluation {
        let mut inner = self.inner.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(answer) = inner.cache.get(&input_hash) {
            return PolicyEvaluation::Cached(answer.clone());
        }
        match evaluate(&mut inner.engine, RULE, input) {
            Ok(answer) => {
                if inner.cache.len() >= CACHE_MAX {
                    inner.cache = inner.cache.split_off(&MIDDLE_HASH);
                }
                inner.cache.insert(input_hash, answer.clone());
                PolicyEvaluation::Fresh(answer)
            }
            Err(why) => PolicyEvaluation::Failed(why.0),
        }
    }
}

/// Validates and parses `files` into an engine with all limits set. Also returns each file's package.
pub(crate) fn engine(files: &[(String, String)]) -> Result<(Engine, Vec<String>), PolicyError> {
    let bytes: usize = files.iter().map(|(name, text)| name.len() + text.len()).sum();
    if files.is_empty() {
        return Err(PolicyError::Empty);
    }
    if bytes > SIZE_MAX_BYTES {
        return Err(PolicyError::TooLarge { bytes });
    }
    let mut engine = Engine::new();
    engine.set_rego_v0(false);
    super::ranges::install(&mut engine).map_err(|e| compile_error(&e))?;
    engine.set_strict_builtin_errors(true);
    engine.set_execution_timer_config(ExecutionTimerConfig {
        limit: Duration::from_millis(EVALUATION_MAX_MS),
        check_interval: NonZeroU32::MIN.saturating_add(255),
    });
    let mut packages = Vec::with_capacity(files.len());
    for (file, text) in files {
        if file == tidegate_domain::RestoreLimits::FILE {
            packages.push(String::new());
            continue;
        }
        // The data document of an OPA bundle.
        if file.ends_with("/data.json") {
            let invalid = |message| PolicyError::Compile { file: file.clone(), line: 0, message };
            engine.add_data_json(text).map_err(|e| invalid(e.to_string()))?;
            packages.push(String::new());
            continue;
        }
        if let Some((line, name)) = forbidden(text) {
            return Err(PolicyError::Impure { file: file.clone(), line, name });
        }
        if let Some(line) = too_deep(text, NESTING_MAX) {
            let message = format!("brackets are nested deeper than {NESTING_MAX}");
            return Err(PolicyError::Compile { file: file.clone(), line, message });
        }
        packages.push(engine.add_policy(file.clone(), text.clone()).map_err(|e| compile_error(&e.to_string()))?);
    }
    if let Some((file, line, name)) = recursive(&mut engine) {
        let message = format!("`{name}` can call itself; Rego does not allow recursion");
        return Err(PolicyError::Compile { file, line, message });
    }
    Ok((engine, packages))
}

fn hash(files: &[(String, String)]) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for (name, text) in files {
        for part in [name, text] {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part.as_bytes());
        }
    }
    let mut hash = [0_u8; 32];
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

/// Parses the compiler's message: a line `--> file:line:column`, the marked source, then `error: …`.
pub(crate) fn compile_error(message: &str) -> PolicyError {
    let location = message.lines().find_map(|l| l.trim().strip_prefix("--> "));
    let mut parts = location.unwrap_or_default().rsplitn(3, ':');
    let _column = parts.next();
    let line = parts.next();
    let file = parts.next();
    let text = message.lines().rev().find_map(|l| l.trim().strip_prefix("error: ")).unwrap_or(message).trim();
    PolicyError::Compile {
        file: file.unwrap_or_default().to_owned(),
        line: line.and_then(|l| l.parse().ok()).unwrap_or(0),
        message: text.to_owned(),
    }
}

/// Why a policy gave no valid answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
struct EvaluationError(String);

fn evaluate(engine: &mut Engine, rule: &str, input: &str) -> Result<PolicyAnswer, EvaluationError> {
    // This also resets the state that a panic left behind.
    engine.set_input_json(input).map_err(|e| EvaluationError(format!("the input was rejected: {e}")))?;
    let describe = |error: &str| match compile_error(error) {
        PolicyError::Compile { file, line, message } if line > 0 => format!("{file}:{line}: {message}"),
        PolicyError::Compile { message, .. } => message,
        other => other.to_string(),
    };
    let result = catch_unwind(AssertUnwindSafe(|| engine.eval_rule(rule.to_owned())))
        .map_err(|_| EvaluationError("the Rego engine panicked".to_owned()))?;
    let value = result.map_err(|e| EvaluationError(describe(&e.to_string())))?;
    answer(&value)
}

/// Parses an answer, which must be exactly `{"allow": bool, "reason": string}`, with a reason on a denial.
fn answer(value: &Value) -> Result<PolicyAnswer, EvaluationError> {
    const REASON_MAX_CHARS: usize = 512;
    let Value::Object(object) = value else {
        return Err(EvaluationError(match value {
            Value::Undefined => "the answer is undefined".to_owned(),
            other => format!("the answer is not an object: {}", shortened(&other.to_string())),
        }));
    };
    let is_known = |key: &Value| matches!(key, Value::String(s) if matches!(&**s, "allow" | "reason"));
    if let Some((key, _)) = object.iter().find(|(key, _)| !is_known(key)) {
        return Err(EvaluationError(format!("the answer has an unknown key: {}", shortened(&key.to_string()))));
    }
    let Value::Bool(allow) = value["allow"] else {
        return Err(EvaluationError("`allow` is missing or not a boolean".to_owned()));
    };
    let Value::String(reason) = &value["reason"] else {
        return Err(EvaluationError("`reason` is missing or not a string".to_owned()));
    };
    if reason.chars().count() > REASON_MAX_CHARS {
        return Err(EvaluationError(format!("`reason` is longer than {REASON_MAX_CHARS} characters")));
    }
    if allow {
        return Ok(PolicyAnswer { allow, reason: String::new() });
    }
    if reason.trim().is_empty() {
        return Err(EvaluationError("a denial without a reason".to_owned()));
    }
    Ok(PolicyAnswer { allow, reason: reason.trim().to_owned() })
}

fn shortened(text: &str) -> String {
    text.chars().take(80).collect()
}
