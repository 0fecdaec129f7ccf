//! I2 for servers that share a store: nothing is written under an old term, and no edge goes back to an older plan.

/// A server's write that the store accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreWrite {
    pub term: u64,
    /// Whether this write acquires the term.
    pub acquires: bool,
}

/// I2: each term is acquired once, is higher than the previous one, and ends all writes under earlier terms. `newest`
/// is the highest so far.
pub fn only_newest_term_writes(newest: u64, write: StoreWrite) -> Result<(), String> {
    let StoreWrite { term, acquires } = write;
    let fits = if acquires { term > newest } else { term == newest };
    let what = if acquires { "was acquired" } else { "had a write accepted" };
    if fits { Ok(()) } else { Err(format!("I2: term {term} {what}, after term {newest} was acquired")) }
}

/// The version of a plan that an edge uses or is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlanVersion {
    pub generation: u64,
    /// The term in which it was decided.
    pub term: u64,
}

/// I2: an edge never accepts a plan older than its current one, by generation or term, from any server.
pub fn never_regresses(used: Option<PlanVersion>, next: PlanVersion) -> Result<(), String> {
    let Some(used) = used else { return Ok(()) };
    let newer = next.generation > used.generation && next.term >= used.term;
    if newer || next == used {
        return Ok(());
    }
    let PlanVersion { generation, term } = next;
    let what = format!("I2: an edge goes from generation {} of term {}", used.generation, used.term);
    Err(format!("{what} to generation {generation} of term {term}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn i2_a_write_under_a_term_that_is_over_trips() {
        let write = |term, acquires| only_newest_term_writes(5, StoreWrite { term, acquires });
        assert_eq!((write(5, false), write(6, true), write(8, true)), (Ok(()), Ok(()), Ok(())));
        for (term, acquires, what) in [
            (4, false, "a late write"),
            (6, false, "nobody has acquired the term"),
            (5, true, "two servers acquire one term"),
            (4, true, "a term comes back"),
        ] {
            assert!(write(term, acquires).unwrap_err().starts_with("I2"), "{what}");
        }
    }

    #[test]
    fn i2_an_edge_that_goes_back_trips() {
        let used = PlanVersion { generation: 7, term: 3 };
        let to = |generation, term| never_regresses(Some(used), PlanVersion { generation, term });
        assert_eq!(never_regresses(None, used), Ok(()));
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
