//! Decides what a run of tests must build and install.

use super::Options;
use super::nextest::Test;
use super::programs;
use super::sources::{self, SourceTest};
use super::suites::{self, Selection};
use crate::build::{BuildPlan, Compiler, Scope};
use crate::shell::output;
use anyhow::{Result, ensure};
use std::collections::BTreeSet;

/// The packages whose tests start outside programs, such as Envoy or etcd.
const PACKAGES_WITH_SERVICES: [&str; 3] = [suites::END_TO_END, "tidegate-harness", "tidegate-benches"];

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) build: BuildPlan,
    pub(super) selection: Selection,
    /// A part of the selected tests' names. It may be empty.
    pub(super) filter: String,
    /// Whether a selected test may start a program that `setup` installs.
    pub(super) needs_services: bool,
    /// Every test of every tier.
    in_sources: Vec<SourceTest>,
}

impl Plan {
    pub(crate) fn new(options: &Options, compiler: Compiler) -> Result<Self> {
        let metadata = output("cargo", &["metadata", "--format-version", "1", "--no-deps"])?;
        let in_sources = sources::find(&serde_json::from_str(&metadata)?)?;
        suites::check_names(&in_sources)?;

        let selection = options.selection()?;
        let filter = options.filter.clone().unwrap_or_default();
        let is_selected =
            |test: &&SourceTest| selection.contains(&test.target.package, &test.name) && test.name.contains(&filter);
        let selected: Vec<&SourceTest> = in_sources.iter().filter(is_selected).collect();
        ensure!(!selected.is_empty(), "`{filter}` matches no test in {selection}: check its spelling");

        let scope = if options.filter.is_none() && options.suite.is_none() {
            Scope::Workspace
        } else {
            Scope::Only {
                tests: selected.iter().map(|test| test.target.clone()).collect(),
                programs: selected.iter().flat_map(|test| programs::started_by(test)).collect(),
            }
        };
        // The unit tests of slow code are in no suite. The default tier runs them only if Clippy has built them anyway.
        let is_default_tier = matches!(selection, Selection::DefaultTier);
        let slow = !is_default_tier && selected.iter().any(|test| test.needs_slow);
        let needs_services = selected.iter().any(|test| PACKAGES_WITH_SERVICES.contains(&&*test.target.package));
        Ok(Self { build: BuildPlan { compiler, scope, slow }, selection, filter, needs_services, in_sources })
    }

    pub(super) fn selects(&self, package: &str, name: &str) -> bool {
        self.selection.contains(package, name) && name.contains(&self.filter)
    }

    /// Fails if the source was misread, because a filter would then leave tests out without anyone noticing.
    pub(super) fn check_against(&self, built: &[Test]) -> Result<()> {
        let found: BTreeSet<(&str, &str)> =
            self.in_sources.iter().map(|test| (test.target.package.as_str(), test.name.as_str())).collect();
        for test in built {
            ensure!(
                found.contains(&(test.package.as_str(), test.name.as_str())),
                "the test `{}` of {} was not found in the source: run `cargo fmt`, or extend xtask/src/test/sources.rs",
                test.name,
                test.package
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(filter: &str) -> Result<Plan> {
        Plan::new(&Options { filter: Some(filter.to_owned()), ..Options::default() }, Compiler::Rustc)
    }

    #[test]
    fn unit_test_needs_only_its_own_executable() {
        let plan = plan("every_subset_of_dead_providers_and_dead_probers").unwrap();
        let Scope::Only { tests, programs } = &plan.build.scope else { panic!("the whole workspace is built") };
        assert_eq!((tests.len(), programs.len()), (1, 0));
        assert!(!plan.needs_services && !plan.build.slow);
    }

    #[test]
    fn end_to_end_test_gets_its_programs_and_slow_code_only_if_it_is_slow() {
        let quick = plan("restart::killed_server_restarts_with_its_published_plan").unwrap();
        let Scope::Only { programs, .. } = &quick.build.scope else { panic!("the whole workspace is built") };
        assert_eq!(Vec::from_iter(programs.clone()), ["edge-proxy", "health-prober", "tidegate", "xds-server"]);
        assert_eq!(quick.build.test_selections(), [["--test=e2e", "--workspace"]]);
        assert!(quick.needs_services && !quick.build.slow);
        assert!(plan("two_clouds::").unwrap().build.slow);
    }

    #[test]
    fn default_tier_builds_no_slow_code() {
        assert!(!Plan::new(&Options::default(), Compiler::Rustc).unwrap().build.slow);
    }

    #[test]
    fn misspelt_filter_is_refused_before_the_build() {
        assert!(plan("no such test").unwrap_err().to_string().contains("matches no test"));
    }

    #[test]
    fn compiled_test_that_the_source_lacks_is_an_error() {
        let unknown = Test { package: "xtask".to_owned(), name: "unseen".to_owned(), ignored: false };
        assert!(plan("restart::").unwrap().check_against(&[unknown]).is_err());
    }
}
