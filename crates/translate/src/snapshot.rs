//! From plans to what is published: what each client group is served, and what one edge tries beside it.
//!
//! Owns which variant is whose. Refuses to let a trial that cannot be said hold back what all others are told.

use crate::databases::{self, DatabaseRoute};
use crate::{EncodeError, EncodedGroup, Encoder, Resolved};
use tidegate_domain::{Discovered, Fleet, Plan};
use tidegate_xds::server::{Engine, PublishError, ResourceError, Snapshot, SnapshotBuilder, Variant};

/// What one edge tries.
#[derive(Debug, Clone, Copy)]
pub struct Alone<'a> {
    /// The edge's name.
    pub edge: &'a str,
    /// Its client group.
    pub group: &'a str,
    /// How that is called among the variants.
    pub variant: &'a str,
    /// Whose indexes the plan uses.
    pub fleet: &'a Fleet,
    /// The plan.
    pub plan: &'a Plan,
}

/// Why nothing was published. What stood before stands.
#[derive(Debug, thiserror::Error)]
pub enum PublishFault {
    /// The plan cannot be encoded.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// A route of a database cannot be encoded.
    #[error(transparent)]
    Route(#[from] ResourceError),
    /// The engine does not take it.
    #[error(transparent)]
    Engine(#[from] PublishError),
}

/// Publishes plans, one after the other: what did not change is not encoded again.
#[derive(Debug, Default)]
pub struct Publisher {
    all: Encoder,
    // An encoder keeps what it made for one fleet, and a trial's is another: with one for both, each publication would encode
    // everything anew.
    one: Encoder,
    routes: Vec<DatabaseRoute>,
}

impl Publisher {
    /// Sets the routes of databases that go out with every plan from now on. True: they have changed, publish again.
    pub fn route(&mut self, routes: Vec<DatabaseRoute>) -> bool {
        std::mem::replace(&mut self.routes, routes) != self.routes
    }

    /// Sets the addresses of discovered pools for every plan from now on. True: they have changed, publish again.
    pub fn discover(&mut self, discovered: &Discovered) -> bool {
        let changed = self.all.discovered != *discovered;
        self.all.discovered.clone_from(discovered);
        self.one.discovered.clone_from(discovered);
        changed
    }

    /// Publishes a plan to all groups, and `alone` to its edge. Where that cannot be said to an edge, all others are told theirs
    /// without it, and the answer is why.
    ///
    /// # Errors
    /// When what all are to be served cannot be published.
    pub fn publish(
        &mut self,
        engine: &Engine,
        (fleet, plan, generation): (&Fleet, &Plan, u64),
        alone: Option<Alone<'_>>,
        resolved: &Resolved,
    ) -> Result<Option<String>, PublishFault> {
        let mut untold = None;
        if alone.is_some() {
            match self.put_out(engine, (fleet, plan, generation), alone, resolved) {
                Ok(()) => return Ok(None),
                Err(fault) => untold = Some(fault.to_string()),
            }
        }
        self.put_out(engine, (fleet, plan, generation), None, resolved)?;
        Ok(untold)
    }

    fn put_out(
        &mut self,
        engine: &Engine,
        (fleet, plan, generation): (&Fleet, &Plan, u64),
        alone: Option<Alone<'_>>,
        resolved: &Resolved,
    ) -> Result<(), PublishFault> {
        let mut builder = Snapshot::builder();
        for group in self.all.encode(fleet, plan, resolved)? {
            self.put(&mut builder, fleet.groups[group.group.at()].name.as_str(), fleet, group)?;
        }
        if let Some(Alone { edge, group, variant, fleet, plan }) = alone {
            let groups = self.one.encode(fleet, plan, resolved)?;
            for own in groups.into_iter().filter(|g| fleet.groups[g.group.at()].name.as_str() == group) {
                self.put(&mut builder, variant, fleet, own)?;
                builder.alone(edge, &Variant::new(variant));
            }
        }
        engine.publish(builder.build(), generation)?;
        Ok(())
    }

    fn put(
        &self,
        builder: &mut SnapshotBuilder,
        variant: &str,
        fleet: &Fleet,
        of: EncodedGroup,
    ) -> Result<(), ResourceError> {
        let variant = Variant::new(variant);
        builder.variant(&variant);
        for resource in of.resources {
            builder.insert_shared(&variant, resource);
        }
        for resource in databases::resources(&self.routes, fleet, of.group)? {
            builder.insert(&variant, resource);
        }
        Ok(())
    }
}
