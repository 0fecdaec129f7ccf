//! The two tiers of tests.
//!
//! A test is in the default tier unless a slow suite names its module. Each suite also names a few of its tests that stay
//! in the default tier, so that every change is tried against every real dependency.
//! The other end-to-end tests of a suite carry `#[cfg(feature = "slow")]`, so that the default tier does not compile them.

use super::sources::{SLOW_ATTRIBUTE, SourceTest};
use anyhow::{Context, Result, ensure};
use std::fmt;

pub(super) const END_TO_END: &str = "tidegate-e2e";
/// The suite that runs only when it is named.
const INTEROP: &str = "interop";
/// The suite that, when it is named, fails on a machine that cannot run all of it.
const ADOPTION: &str = "adoption";

#[derive(Debug)]
pub(super) struct Suite {
    name: &'static str,
    about: &'static str,
    packages: &'static [&'static str],
    /// Paths of modules in the packages' tests. The suite has every test in them.
    modules: &'static [&'static str],
    /// Tests of the suite that the default tier runs too. They must pass on a slow or busy machine.
    also_by_default: &'static [&'static str],
}

const SUITES: &[Suite] = &[
    Suite {
        name: "proxies",
        about: "Envoy and edge-proxy carry the same traffic, also from Chromium",
        packages: &[END_TO_END],
        modules: &["dataplane", "edge", "outlier", "residency", "signed_reports", "tls"],
        also_by_default: &[
            "dataplane::defaults::ordinary_requests_need_no_setting",
            "dataplane::residency::requests_are_treated_alike_and_no_spelling_of_eu_reaches_belgium",
            "edge::a_drain_reweights_a_real_envoy_and_loses_nothing",
        ],
    },
    Suite {
        name: "failover",
        about: "probers, servers and whole clouds fail under load",
        packages: &[END_TO_END],
        modules: &["clocks", "detection", "kills", "latency", "multi_server", "outlive", "restart", "two_clouds"],
        also_by_default: &[
            "latency::missing_prerequisites_are_reported",
            "restart::an_edge_restarted_without_any_server_serves_from_its_disk",
            "restart::killed_server_restarts_with_its_published_plan",
        ],
    },
    Suite {
        name: "everyday",
        about: "deploys, blips and mistakes fail no more requests than with HAProxy",
        packages: &[END_TO_END],
        modules: &["everyday"],
        also_by_default: &["everyday::two_clouds_leave_a_region_that_fails_its_writes"],
    },
    Suite {
        name: "real-apps",
        about: "Django, socket.io, git, S3, gRPC and event streams work with the default settings",
        packages: &[END_TO_END],
        modules: &["real_apps"],
        also_by_default: &["real_apps::slow_pages_an_error_and_a_websocket_stay_in_their_cloud"],
    },
    Suite {
        name: "stores",
        about: "etcd, Consul and the embedded store under faults",
        packages: &[END_TO_END],
        modules: &["backup", "disk", "etcd", "etcd_faults", "global", "partitions", "store_outage"],
        also_by_default: &["etcd::etcd_conforms", "global::consul_conforms", "global::etcd_conforms"],
    },
    Suite {
        name: "databases",
        about: "PostgreSQL, MySQL and Patroni fail over",
        packages: &[END_TO_END],
        modules: &["databases"],
        also_by_default: &[
            "databases::routes::loss_of_region_and_primary_appears_in_one_report",
            "databases::mysql::group_obeys_lag_residency_and_errant_checks_and_survives_a_total_outage",
        ],
    },
    Suite {
        name: "kubernetes",
        about: "real control planes, the Helm charts and the demo",
        packages: &[END_TO_END],
        modules: &["demo", "kubernetes"],
        also_by_default: &[
            "kubernetes::helm::bad_values_are_refused_with_their_cause",
            "kubernetes::helm::charts_pass_lint_and_programs_accept_their_flags",
            "kubernetes::agent_discovers_and_scales_workloads_within_its_permissions",
        ],
    },
    Suite {
        name: "applications",
        about: "followers, external databases, GitOps and generated installations",
        packages: &[END_TO_END],
        modules: &["applications"],
        also_by_default: &["applications::agent::agent_scales_selectors_and_declared_kinds_and_obeys_a_pause"],
    },
    Suite {
        name: "batch",
        about: "each run of a CronJob starts in one cluster, also when a cloud or the store is lost",
        packages: &[END_TO_END],
        modules: &["batch"],
        also_by_default: &["batch::faults::run_that_a_restored_store_forgot_pages_and_does_not_start_again"],
    },
    Suite {
        name: ADOPTION,
        about: "the manual on real kubelets: observe, act, lose each site, upgrade and leave",
        packages: &[END_TO_END],
        modules: &["adoption"],
        also_by_default: &[],
    },
    Suite {
        name: "cells",
        about: "cells are cut off, restored, evicted and merged",
        packages: &[END_TO_END],
        modules: &["cells"],
        also_by_default: &["cells::global_store::newcomer_with_another_global_store_is_refused"],
    },
    Suite {
        name: "cell-workloads",
        about: "simulated cells share pods and workers for many minutes",
        packages: &["tidegate-simulator"],
        modules: &["kubernetes::cells"],
        also_by_default: &["kubernetes::cells::tests::owner_scales_for_all_cells_and_a_quiet_fleet_writes_nothing"],
    },
    Suite {
        name: "application-faults",
        about: "random faults hit simulated applications with followers",
        packages: &["tidegate-simulator"],
        modules: &["kubernetes::tests::application_sweep"],
        also_by_default: &[],
    },
    Suite {
        name: "cell-rules",
        about: "removing any rule of cells breaks an invariant",
        packages: &["tidegate-cells"],
        modules: &["tests::simulation"],
        also_by_default: &["tests::simulation::random_partitions_break_no_invariant"],
    },
    Suite {
        name: "models",
        about: "exhaustive searches of the rules for databases, runs and volumes",
        packages: &["tidegate-failover", "tidegate-runs", "tidegate-simulator"],
        modules: &["model::exhaustive", "tests::model::exhaustive", "volumes::unmount::exhaustive"],
        also_by_default: &[],
    },
    Suite {
        name: "dns",
        about: "real resolvers move clients off a dead edge",
        packages: &[END_TO_END],
        modules: &["dns"],
        also_by_default: &["dns::authoritative::answers_leave_a_dead_cloud_and_skip_the_forbidden_edge"],
    },
    Suite {
        name: "volumes",
        about: "volumes move between real kubelets",
        packages: &[END_TO_END],
        modules: &["volumes"],
        also_by_default: &["volumes::move_loses_no_record_and_failover_keeps_one_history"],
    },
    Suite {
        name: INTEROP,
        about: "the real Velero, CSI sidecars, csi-sanity, Thanos and Keycloak. Needs Go and Maven, so --all leaves it out",
        packages: &[END_TO_END],
        modules: &["interop"],
        also_by_default: &[],
    },
    Suite {
        name: "console",
        about: "the web console in Chromium, also during staged incidents",
        packages: &[END_TO_END],
        modules: &["console"],
        also_by_default: &["console::operator_drains_restores_and_watches_an_outage"],
    },
    Suite {
        name: "readiness",
        about: "broken prerequisites, drills and signed reports",
        packages: &[END_TO_END],
        modules: &["readiness"],
        also_by_default: &["readiness::cli::commands_share_one_model_and_show_failing_requests_first"],
    },
    Suite {
        name: "scale",
        about: "a fleet too large to probe at the full rate fails over",
        packages: &[END_TO_END],
        modules: &["scale"],
        also_by_default: &[],
    },
    Suite {
        name: "operations",
        about: "rollouts, upgrades, alerts, cost moves and packages",
        packages: &[END_TO_END],
        modules: &["cost", "metrics", "package", "paging", "progress", "reloads", "rollout", "upgrade"],
        also_by_default: &[],
    },
];

impl Suite {
    pub(super) fn needs_go(&self) -> bool {
        self.name == INTEROP
    }

    pub(super) fn forbids_skips(&self) -> bool {
        self.name == ADOPTION
    }

    fn contains(&self, package: &str, name: &str) -> bool {
        self.packages.contains(&package) && self.modules.iter().any(|module| is_in_module(name, module))
    }

    /// Whether the suite keeps the test out of the default tier.
    fn defers(&self, package: &str, name: &str) -> bool {
        self.contains(package, name) && !self.also_by_default.contains(&name)
    }

    /// nextest's expression for [`Self::contains`].
    fn filterset(&self) -> String {
        format!("package(/^({})$/) and test(/^({})::/)", self.packages.join("|"), self.modules.join("|"))
    }

    /// nextest's expression for [`Self::defers`].
    fn deferred_filterset(&self) -> String {
        let exceptions: String = self.also_by_default.iter().map(|name| format!(" and not test(={name})")).collect();
        format!("({}{exceptions})", self.filterset())
    }
}

fn is_in_module(name: &str, module: &str) -> bool {
    name.strip_prefix(module).is_some_and(|rest| rest.starts_with("::"))
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Selection {
    DefaultTier,
    /// Every test that needs no Go.
    Everything,
    Suite(&'static Suite),
}

impl Selection {
    pub(super) fn contains(self, package: &str, name: &str) -> bool {
        match self {
            Self::DefaultTier => !SUITES.iter().any(|suite| suite.defers(package, name)),
            Self::Everything => !SUITES.iter().any(|suite| suite.needs_go() && suite.contains(package, name)),
            Self::Suite(suite) => suite.contains(package, name),
        }
    }

    /// nextest's expression for [`Self::contains`]. Every run checks that the two select equally many tests.
    pub(super) fn filterset(self) -> String {
        match self {
            Self::DefaultTier => {
                let deferred: Vec<String> = SUITES.iter().map(Suite::deferred_filterset).collect();
                format!("not ({})", deferred.join(" or "))
            }
            Self::Everything => {
                let left_out: Vec<String> =
                    SUITES.iter().filter(|suite| suite.needs_go()).map(Suite::filterset).collect();
                format!("not ({})", left_out.join(" or "))
            }
            Self::Suite(suite) => suite.filterset(),
        }
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DefaultTier => write!(out, "the default tier"),
            Self::Everything => write!(out, "any suite but `{INTEROP}`"),
            Self::Suite(suite) => write!(out, "the suite `{}`", suite.name),
        }
    }
}

pub(super) fn named(name: &str) -> Result<&'static Suite> {
    let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
    let suite = SUITES.iter().find(|suite| suite.name == name);
    suite.with_context(|| format!("there is no suite `{name}`: choose one of {}", names.join(", ")))
}

/// The list of suites for `--help`.
pub(super) fn help() -> String {
    let width = SUITES.iter().map(|suite| suite.name.len()).max().unwrap_or_default();
    let lines: Vec<String> = SUITES.iter().map(|suite| format!("  {:<width$}  {}", suite.name, suite.about)).collect();
    format!("Slow suites:\n{}", lines.join("\n"))
}

/// Fails if a suite names a module or test that does not exist. A renamed test would otherwise leave the default tier
/// without anyone noticing.
pub(super) fn check_names(tests: &[SourceTest]) -> Result<()> {
    SUITES.iter().try_for_each(|suite| check_suite(suite, tests))?;
    tests.iter().filter(|test| test.target.package == END_TO_END).try_for_each(check_attribute)
}

fn check_suite(suite: &Suite, tests: &[SourceTest]) -> Result<()> {
    let name = suite.name;
    let own: Vec<&SourceTest> = tests.iter().filter(|test| suite.contains(&test.target.package, &test.name)).collect();
    for module in suite.modules {
        let exists = own.iter().any(|test| is_in_module(&test.name, module));
        ensure!(exists, "the suite `{name}` names the module `{module}`, which has no test: correct {}", file!());
    }
    for wanted in suite.also_by_default {
        let runs = own.iter().any(|test| test.name == *wanted && !test.ignored);
        ensure!(runs, "the suite `{name}` names the test `{wanted}`, which does not run: correct {}", file!());
    }
    Ok(())
}

/// The default tier must compile exactly the end-to-end tests that it runs.
fn check_attribute(test: &SourceTest) -> Result<()> {
    let name = &test.name;
    if Selection::DefaultTier.contains(END_TO_END, name) {
        ensure!(!test.needs_slow, "`{name}` is in the default tier, so {SLOW_ATTRIBUTE} must not apply to it");
    } else {
        ensure!(test.needs_slow, "`{name}` is only in a slow suite: put {SLOW_ATTRIBUTE} on it or on its module");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::build::{Target, TargetKind};

    fn test(name: &str, needs_slow: bool) -> SourceTest {
        let target = Target { package: END_TO_END.to_owned(), kind: TargetKind::Test, name: "e2e".to_owned() };
        SourceTest { target, name: name.to_owned(), ignored: false, needs_slow }
    }

    #[test]
    fn default_tier_has_unlisted_tests_and_the_named_ones_of_each_suite() {
        let by_default = |package, name| Selection::DefaultTier.contains(package, name);
        assert!(by_default("tidegate-store", "etcd::unit_test"));
        assert!(by_default(END_TO_END, "etcd_of_another_module::new_test"));
        assert!(by_default(END_TO_END, "etcd::etcd_conforms"));
        assert!(!by_default(END_TO_END, "etcd::slow_test"));
        let stores = Selection::Suite(named("stores").unwrap());
        assert!(stores.contains(END_TO_END, "etcd::etcd_conforms"));
        assert!(!stores.contains(END_TO_END, "cells::slow_test"));
    }

    #[test]
    fn tests_that_need_go_run_only_in_their_own_suite() {
        let real = "interop::real_velero";
        assert!(!Selection::DefaultTier.contains(END_TO_END, real));
        assert!(!Selection::Everything.contains(END_TO_END, real));
        assert!(Selection::Suite(named("interop").unwrap()).contains(END_TO_END, real));
        assert!(Selection::Everything.contains(END_TO_END, "volumes::slow_test"));
    }

    #[test]
    fn renamed_module_or_test_is_refused() {
        let suite = Suite {
            name: "s",
            about: "",
            packages: &[END_TO_END],
            modules: &["old"],
            also_by_default: &["old::kept_test"],
        };
        assert!(check_suite(&suite, &[test("old::kept_test", false)]).is_ok());
        let error = |name| check_suite(&suite, &[test(name, false)]).unwrap_err().to_string();
        assert!(error("new::kept_test").contains("the module `old`"));
        assert!(error("old::renamed_test").contains("the test `old::kept_test`"));
    }

    #[test]
    fn slow_attribute_must_agree_with_the_tier() {
        assert!(check_attribute(&test("etcd::slow_test", true)).is_ok());
        assert!(check_attribute(&test("etcd::slow_test", false)).is_err());
        assert!(check_attribute(&test("etcd::etcd_conforms", true)).is_err());
    }

    #[test]
    fn unknown_suite_is_refused_with_the_choices() {
        assert!(named("database").unwrap_err().to_string().contains("databases"));
    }
}
