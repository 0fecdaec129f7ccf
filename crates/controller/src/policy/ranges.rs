//! Replaces Rego's range builtins with bounded ones. The evaluation timer cannot interrupt a builtin, and these two
//! allocate as much as their arguments ask for.

use regorus::{Engine, Value};

const STEPS_MAX: u64 = 1_000_000;

#[derive(Debug, thiserror::Error)]
enum RangeError {
    #[error("a range needs integers, and a positive step")]
    Operands,
    #[error("a range may have at most {STEPS_MAX} steps")]
    TooLong,
}

pub(crate) fn install(engine: &mut Engine) -> Result<(), String> {
    [("numbers.range", 2), ("numbers.range_step", 3)].into_iter().try_for_each(|(name, operands)| {
        let bounded = Box::new(|arguments: Vec<Value>| Ok(range(&arguments)?));
        engine.add_extension(name.to_owned(), operands, bounded).map_err(|error| error.to_string())
    })
}

fn range(arguments: &[Value]) -> Result<Value, RangeError> {
    let integer = |value: &Value| value.as_i64().map_err(|_| RangeError::Operands);
    let first = integer(&arguments[0])?;
    let last = integer(&arguments[1])?;
    let step = arguments.get(2).map_or(Ok(1), integer)?;
    if step <= 0 {
        return Err(RangeError::Operands);
    }
    let steps = first.abs_diff(last) / step.unsigned_abs();
    if steps > STEPS_MAX {
        return Err(RangeError::TooLong);
    }
    let step = if last < first { -step } else { step };
    let numbers = std::iter::successors(Some(first), |number| number.checked_add(step));
    Ok(numbers.take(steps as usize + 1).map(Value::from).collect::<Vec<_>>().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_match_the_builtins() {
        let calls = ["range(1, 4)", "range(2, -1)", "range(3, 3)", "range_step(0, 7, 3)", "range_step(9, 1, 4)"];
        for query in calls.map(|call| format!("numbers.{call}")) {
            let (mut builtin, mut bounded) = (Engine::new(), Engine::new());
            install(&mut bounded).unwrap();
            assert_eq!(bounded.eval_query(query.clone(), false).unwrap(), builtin.eval_query(query, false).unwrap());
        }
    }
}
