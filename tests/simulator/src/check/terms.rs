//! I2 where several servers share a store: nothing is kept under a term that is over, and no edge goes back.

/// What the store has kept of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kept {
    /// Under which term.
    pub term: u64,
    /// Whether this takes the term; else it was taken before.
    pub takes: bool,
}

/// I2: a term is taken once, each is higher than the one before, and from then on nothing is kept under another. `newest` is the
/// highest so far.
///
/// # Errors
/// Where it is otherwise.
pub fn newest_alone_writes(newest: u64, kept: Kept) -> Result<(), String> {
    let Kept { term, takes } = kept;
    let fits = if takes { term > newest } else { term == newest };
    let what = if takes { "was taken" } else { "had a write kept" };
    if fits { Ok(()) } else { Err(format!("I2: term {term} {what}, after term {newest} had been taken")) }
}

/// The plan that an edge uses, or is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Held {
    /// Of the plan.
    pub generation: u64,
    /// Under which it was decided.
    pub term: u64,
}

/// I2: an edge that takes a plan, from whichever server, takes none that is older than what it uses, by generation or by term.
///
/// # Errors
/// Where it does.
pub fn goes_on(used: Option<Held>, next: Held) -> Result<(), String> {
    let Some(used) = used else { return Ok(()) };
    let newer = next.generation > used.generation && next.term >= used.term;
    if newer || next == used {
        return Ok(());
    }
    let Held { generation, term } = next;
    let what = format!("I2: an edge goes from generation {} of term {}", used.generation, used.term);
    Err(format!("{what} to generation {generation} of term {term}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i2_a_write_under_a_term_that_is_over_trips() {
        let kept = |term, takes| newest_alone_writes(5, Kept { term, takes });
        assert_eq!((kept(5, false), kept(6, true), kept(8, true)), (Ok(()), Ok(()), Ok(())));
        for (term, takes, what) in [
            (4, false, "a late write"),
            (6, false, "nobody has taken it"),
            (5, true, "two have one term"),
            (4, true, "a term comes back"),
        ] {
            assert!(kept(term, takes).unwrap_err().starts_with("I2"), "{what}");
        }
    }

    #[test]
    fn i2_an_edge_that_goes_back_trips() {
        let used = Held { generation: 7, term: 3 };
        let to = |generation, term| goes_on(Some(used), Held { generation, term });
        assert_eq!(goes_on(None, used), Ok(()));
        assert_eq!((to(7, 3), to(8, 3), to(9, 4)), (Ok(()), Ok(()), Ok(())));
        for (generation, term, what) in [
            (6, 3, "an older generation"),
            (8, 2, "a newer one of an older term"),
            (7, 4, "one generation has two plans"),
        ] {
            assert!(to(generation, term).unwrap_err().starts_with("I2"), "{what}");
        }
    }
}
