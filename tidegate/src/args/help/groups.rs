//! The headings under which help lists the commands, and the examples of the everyday ones.

pub(super) struct Group {
    pub(super) heading: &'static str,
    /// The commands that `tidegate --help` lists.
    pub(super) everyday: &'static [EverydayCommand],
    /// The commands that only `tidegate commands` lists.
    pub(super) others: &'static [&'static str],
}

pub(super) struct EverydayCommand {
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    pub(super) examples: &'static [Example],
}

pub(super) struct Example {
    pub(super) purpose: &'static str,
    /// The command line after the program's name.
    pub(super) arguments: &'static str,
}

pub(super) const GROUPS: &[Group] = &[
    Group {
        heading: "Get started",
        everyday: &[
            EverydayCommand {
                name: "demo",
                summary: "Watch a failover on this machine, in about a minute",
                examples: &[
                    Example { purpose: "Run the demo", arguments: "demo" },
                    Example { purpose: "Keep its fleet and console running afterwards", arguments: "demo --stay" },
                ],
            },
            EverydayCommand {
                name: "init",
                summary: "Write a first fleet, to run here with `dev` or to install with `generate`",
                examples: &[
                    Example { purpose: "Write a sample fleet", arguments: "init fleet --yes" },
                    Example { purpose: "Run it on this machine", arguments: "dev fleet" },
                    Example {
                        purpose: "Describe an application that runs in two Kubernetes clusters",
                        arguments: "init shop --from-kube-context eks --from-kube-context gke --namespace shop",
                    },
                    Example {
                        purpose: "Write the Helm values that install Tidegate there",
                        arguments: "generate helm shop --image registry.example/tidegate",
                    },
                ],
            },
            EverydayCommand {
                name: "login",
                summary: "Sign in to a fleet",
                examples: &[
                    Example {
                        purpose: "Save the fleet's servers under a name",
                        arguments: "context set prod --server https://tidegate.example:8400 --tls-ca ca.pem",
                    },
                    Example { purpose: "Use them from now on", arguments: "context use prod" },
                    Example { purpose: "Sign in", arguments: "login" },
                ],
            },
            EverydayCommand {
                name: "whoami",
                summary: "Show your name and roles",
                examples: &[
                    Example { purpose: "Show who you are in the current context", arguments: "whoami" },
                    Example { purpose: "Find out what a token may do", arguments: "whoami --token-file ci.token" },
                ],
            },
        ],
        others: &["dev", "generate", "context", "logout", "commands", "version", "completions"],
    },
    Group {
        heading: "Respond",
        everyday: &[
            EverydayCommand {
                name: "status",
                summary: "Show the whole fleet on one screen",
                examples: &[
                    Example { purpose: "Show the summary", arguments: "status" },
                    Example { purpose: "Refresh it every second", arguments: "status --watch" },
                ],
            },
            EverydayCommand {
                name: "problems",
                summary: "List what is wrong now, its cause and the next step",
                examples: &[
                    Example { purpose: "List the problems", arguments: "problems" },
                    Example {
                        purpose: "Read the runbook that a problem names",
                        arguments: "explain runbook provider-down",
                    },
                    Example { purpose: "Pass or fail a script, after at most a minute", arguments: "check --wait 60s" },
                ],
            },
            EverydayCommand {
                name: "incidents",
                summary: "List past and current incidents, or show a timeline",
                examples: &[
                    Example { purpose: "List the incidents", arguments: "incidents" },
                    Example {
                        purpose: "Print the latest one's timeline for a postmortem",
                        arguments: "incidents last --markdown",
                    },
                ],
            },
            EverydayCommand {
                name: "explain",
                summary: "Explain a service, region, decision or error code, or print a runbook",
                examples: &[
                    Example {
                        purpose: "Find out why a service's traffic goes where it does",
                        arguments: "explain service shop",
                    },
                    Example {
                        purpose: "Show the evidence for a region's health",
                        arguments: "explain region aws/eu-central-1",
                    },
                    Example { purpose: "Look up an error code", arguments: "explain TG-2001" },
                ],
            },
        ],
        others: &["check", "events", "verdicts"],
    },
    Group {
        heading: "Inspect the fleet",
        everyday: &[
            EverydayCommand {
                name: "services",
                summary: "List services with their health and where their traffic goes",
                examples: &[
                    Example { purpose: "List all services", arguments: "services" },
                    Example {
                        purpose: "Watch those with `shop` in their name or domain",
                        arguments: "services shop --watch",
                    },
                    Example {
                        purpose: "List a service's failed endpoints",
                        arguments: "endpoints --service shop --health down",
                    },
                ],
            },
            EverydayCommand {
                name: "regions",
                summary: "List regions with their health, load and share of the traffic",
                examples: &[
                    Example { purpose: "List all regions", arguments: "regions" },
                    Example {
                        purpose: "Show where one service runs, and where it is forbidden",
                        arguments: "regions --service shop",
                    },
                ],
            },
            EverydayCommand {
                name: "readiness",
                summary: "Show whether a failover would work if a provider or region failed",
                examples: &[
                    Example { purpose: "Show which losses are protected", arguments: "readiness" },
                    Example {
                        purpose: "Show everything that the failover from one provider needs",
                        arguments: "readiness aws",
                    },
                ],
            },
            EverydayCommand {
                name: "cost",
                summary: "Show spending, savings and carbon",
                examples: &[
                    Example { purpose: "Show spending and savings", arguments: "cost report" },
                    Example { purpose: "Compare a service's cost in each region", arguments: "cost explain shop" },
                ],
            },
        ],
        others: &["endpoints", "splits", "edges", "dns"],
    },
    Group {
        heading: "Operate",
        everyday: &[
            EverydayCommand {
                name: "plan",
                summary: "Preview the loss of a provider or region, or a price change",
                examples: &[
                    Example { purpose: "Preview the loss of a provider", arguments: "plan --lose aws" },
                    Example {
                        purpose: "Do the same from files, without a server",
                        arguments: "plan --config fleet --lose aws",
                    },
                    Example { purpose: "Preview a price rise", arguments: "plan --price azure/westeurope=3x" },
                ],
            },
            EverydayCommand {
                name: "drain",
                summary: "Move traffic off a provider, region or endpoint",
                examples: &[
                    Example {
                        purpose: "Preview a drain",
                        arguments: r#"drain aws/eu-central-1 --reason "kernel upgrade" --dry-run"#,
                    },
                    Example {
                        purpose: "Drain a region for two hours, and wait until it is empty",
                        arguments: r#"drain aws/eu-central-1 --reason "kernel upgrade" --for 2h --wait"#,
                    },
                    Example { purpose: "List the active drains", arguments: "drains" },
                ],
            },
            EverydayCommand {
                name: "restore",
                summary: "End a drain, so that the traffic returns",
                examples: &[
                    Example {
                        purpose: "End your own drain",
                        arguments: r#"restore aws/eu-central-1 --reason "upgrade done""#,
                    },
                    Example {
                        purpose: "End another operator's drain",
                        arguments: r#"restore aws --owner anna --reason "upgrade done""#,
                    },
                ],
            },
            EverydayCommand {
                name: "config",
                summary: "Check, compare, apply and roll back the configuration",
                examples: &[
                    Example { purpose: "Validate the files, without a server", arguments: "config check fleet" },
                    Example { purpose: "Compare them with the active configuration", arguments: "config diff fleet" },
                    Example {
                        purpose: "Roll them out, with a canary",
                        arguments: r#"config apply fleet --reason "more capacity""#,
                    },
                    Example {
                        purpose: "Return to the previous revision",
                        arguments: r#"config rollback --reason "more errors""#,
                    },
                ],
            },
        ],
        others: &["rollouts", "drains", "evacuation", "drill", "automation", "ramp", "notice", "provider"],
    },
    Group { heading: "Databases", everyday: &[], others: &["replicas", "switchover", "promote", "patroni"] },
    Group {
        heading: "Kubernetes",
        everyday: &[],
        others: &["clusters", "workloads", "volumes", "migrate", "runs", "rerun", "hand-back"],
    },
    Group {
        heading: "Residency and policy",
        everyday: &[],
        others: &["policy", "backtest", "bundle", "approval", "deny"],
    },
    Group { heading: "Audit", everyday: &[], others: &["audit", "report", "decisions", "replay", "decision-log"] },
    Group { heading: "Control plane", everyday: &[], others: &["members", "store", "locks", "cells", "cell"] },
    Group {
        heading: "Credentials and set-up",
        everyday: &[],
        others: &["token", "join-token", "pki", "bootstrap", "sample-backend"],
    },
];
