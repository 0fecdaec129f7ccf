//! Tests of the files that `generate` writes, and of the directories that it refuses.

mod sites;

use crate::{assert_exit, stdout, tidegate};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use tempfile::TempDir;

const CHARTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm");
const SECRETS: &str = ".local/state/tidegate/default";
const FLEET: &str = "\
apiVersion: tidegate/v1
kind: Fleet
name: web
spec:
  providers: [aws, gcp]
  areas: { main: { rings: [[main]] } }
  regions:
    aws/a: { jurisdiction: DE, area: main, capacity: 100 rps, costPerMillion: $0.20 }
    gcp/b: { jurisdiction: NL, area: main, capacity: 100 rps, costPerMillion: $0.30 }
  vantages:
    one: { region: aws/a, gossip: \"one.example:7946\" }
    two: { region: gcp/b, gossip: \"10.0.2.1:7946\" }
  clientGroups: { edge: { area: main, jurisdiction: NL } }
  services: { web: { listener: { name: public, address: 0.0.0.0, port: 80 } } }
  clusters: { first: { region: aws/a, podsMax: 10 }, second: { region: gcp/b, podsMax: 10 } }
  placements:
    web/default:
      target: { namespace: shop, deployment: web, service: web }
      perPod: 50 rps
      followers: [{ deployment: cart, namespace: carts, scaledBy: tidegate }]
";

/// A home directory, which is also the working directory, with `FLEET` in `fleet`.
struct Home(TempDir);

impl Home {
    fn new() -> Self {
        let home = Self(tempfile::tempdir().expect("temporary folder"));
        fs::create_dir(home.path("fleet")).expect("a folder");
        fs::write(home.path("fleet/fleet.yaml"), FLEET).expect("the fleet");
        home
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.0.path().join(relative)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = tidegate(&line.split_whitespace().collect::<Vec<_>>());
        command.current_dir(self.0.path()).env("HOME", self.0.path()).env_remove("XDG_STATE_HOME");
        command.env("TIDEGATE_CONTEXTS_FILE", self.path("contexts.yaml"));
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("the program starts")
    }

    fn helm(&self, flags: &str) -> Output {
        let mut command =
            self.command(&format!("generate helm fleet --image registry.example:5000/tidegate:1 {flags}"));
        command.args(["--charts", CHARTS]).output().expect("the program starts")
    }

    fn read(&self, relative: &str) -> String {
        fs::read_to_string(self.path(relative)).unwrap_or_else(|error| panic!("{relative}: {error}"))
    }

    fn values(&self, file: &str) -> Value {
        tidegate_yaml::from_str(&self.read(&format!("tidegate-values/{file}.yaml"))).expect("YAML")
    }
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("a folder").map(|entry| entry.expect("an entry").path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn agent_may_start_jobs_only_in_the_clusters_of_a_batch_and_not_while_observing() {
    let batch = "    bills: { class: web/default, target: { namespace: pay, cronJob: bills }, clusters: [first] }\n";
    let observing = "---\napiVersion: tidegate/v1\nkind: Rules\nname: rules\nspec: { mode: observe }\n";
    for (rules, is_read_only) in [("", false), (observing, true)] {
        let home = Home::new();
        fs::write(home.path("fleet/fleet.yaml"), [FLEET, batch, rules].concat()).expect("the fleet");
        assert_exit(&home.helm(""), 0, "the only server runs in second");
        let agent = home.values("first/tidegate-agent");
        assert_eq!(agent["batch"]["namespaces"], Value::from(vec!["pay"]));
        assert_eq!(agent["batch"]["readOnly"], is_read_only);
        assert!(home.values("second/tidegate-agent")["batch"].is_null());
    }
}

#[test]
fn helm_values_follow_the_fleet_and_secrets_stay_private_and_unchanged() {
    let home = Home::new();
    let out = home.helm("");
    assert_exit(&out, 0, "the only server runs in second");
    let commands: Vec<&str> = stdout(&out).lines().filter(|line| line.starts_with("  sh ")).collect();
    assert!(commands.len() == 2 && commands[1].contains("/second.sh"), "{commands:?}");
    let agent = home.values("first/tidegate-agent");
    assert_eq!(agent["image"]["repository"], "registry.example:5000/tidegate");
    assert_eq!(agent["image"]["tag"], "1");
    assert_eq!(agent["namespaces"]["scaled"], Value::from(vec!["carts"]));
    assert_eq!(agent["namespaces"]["observed"], Value::from(vec!["shop"]));
    assert_eq!(agent["proberService"]["internal"], "aws");
    assert_eq!(home.values("second/tidegate-agent")["proberService"]["loadBalancerIP"], "10.0.2.1");
    assert_eq!(home.values("second/tidegate-server")["gossipService"]["address"], "gossip.server.tidegate.internal");
    // The edges' group is in the Netherlands.
    assert_eq!(home.values("second/tidegate-edge-edge")["listeners"][0]["port"], 80);
    assert_eq!(files(&home.path("tidegate-values/first")).len(), 1);

    for file in files(&home.path(SECRETS)).iter().filter(|file| !file.ends_with("ca.pem")) {
        assert_eq!(fs::metadata(file).expect("a file").permissions().mode() & 0o777, 0o600, "{}", file.display());
    }
    let token = home.read(&format!("{SECRETS}/apply.token"));
    let secrets = |cluster: &str| home.read(&format!("{SECRETS}/{cluster}.secrets.json"));
    let before = secrets("second");
    assert!(before.contains(&token) && !secrets("first").contains(&token));
    assert_exit(&home.helm(""), 0, "");
    assert_eq!(secrets("second"), before);
    assert_eq!(stdout(&home.run("context current")), "default\n");
}

#[test]
fn load_balancers_at_another_provider_need_its_annotation_or_the_operators_word() {
    let home = Home::new();
    fs::write(home.path("fleet/fleet.yaml"), FLEET.replace("gcp", "oci")).expect("the fleet");
    for flags in ["", "--internal-annotation other:internal=true", "--allow-public other"] {
        assert_exit(&home.helm(flags), 2, "the internal load balancers in second may be public");
    }
    assert!(!home.path(".local").exists() && !home.path("tidegate-values").exists());
    // The second run has no flag.
    for flags in ["--internal-annotation oci:lb.example/internal=true --gossip-address gossip.example", ""] {
        assert_exit(&home.helm(flags), 0, "");
        for (release, key) in [
            ("tidegate-server", "service"),
            ("tidegate-server", "gossipService"),
            ("tidegate-agent", "proberService"),
            ("tidegate-edge-edge", "service"),
        ] {
            let service = &home.values(&format!("second/{release}"))[key];
            assert_eq!(service["annotations"]["lb.example/internal"], "true", "{release}: {service}");
        }
    }

    let home = Home::new();
    fs::write(home.path("fleet/fleet.yaml"), FLEET.replace("gcp", "oci")).expect("the fleet");
    assert_exit(&home.helm("--allow-public oci"), 0, "");
    assert_exit(&home.helm(""), 0, "");
}

#[test]
fn only_a_new_installation_requires_signed_reports() {
    let home = Home::new();
    assert_exit(&home.helm(""), 0, "");
    assert_eq!(home.values("second/tidegate-server")["requireSignedReports"], true);
    // The directory of an installation from an earlier version has no such file.
    fs::remove_file(home.path(&format!("{SECRETS}/require-signed-reports"))).expect("the file");
    assert_exit(&home.helm(""), 0, "");
    assert!(home.values("second/tidegate-server").get("requireSignedReports").is_none());
}

#[test]
fn issuer_gets_certificates_and_no_private_key_is_written() {
    let home = Home::new();
    assert_exit(&home.helm("--issuer corp"), 2, "pass --tls-ca");
    assert_exit(&home.run("pki init"), 0, "");
    assert_exit(&home.helm("--issuer corp --tls-ca pki/ca.pem --server-cluster first --address 10.0.1.1"), 0, "");
    let certificates = home.values("first/tidegate-certificates");
    let server = &certificates["items"][1]["spec"];
    assert_eq!(server["uris"][0], "spiffe://tidegate.internal/tidegate/server/server");
    assert_eq!(server["ipAddresses"][0], "10.0.1.1");
    assert_eq!(server["issuerRef"]["name"], "corp");
    assert!(!home.read(&format!("{SECRETS}/first.secrets.json")).contains("PRIVATE KEY"));
}

#[test]
fn secrets_are_refused_where_git_would_track_them() {
    let home = Home::new();
    let git = |args: &[&str]| Command::new("git").current_dir(home.path("work")).args(args).output();
    fs::create_dir_all(home.path("work/.git")).expect("a folder");
    std::os::unix::fs::symlink("work", home.path("link")).expect("a link");
    assert_exit(&home.helm("--secrets link/new/keys"), 2, "Git repository");
    assert!(!home.path("work/new").exists() && !home.path("tidegate-values").exists());
    // Without Git, nothing can confirm that a directory is ignored.
    if git(&["init"]).is_err() {
        return;
    }
    assert_exit(&home.helm("--secrets work/keys"), 2, "Git repository");
    fs::write(home.path("work/.gitignore"), "keys/\n").expect("a file");
    assert_exit(&home.helm("--secrets work/keys"), 0, "");
    fs::remove_file(home.path("work/.gitignore")).expect("the file");
    let status = git(&["status", "--porcelain", "--untracked-files=all"]).expect("Git runs");
    assert!(status.status.success() && status.stdout.is_empty(), "{status:?}");
}

#[test]
fn bad_input_is_refused_before_any_credential_exists() {
    let home = Home::new();
    fs::create_dir_all(home.path("own/first")).expect("a folder");
    fs::write(home.path("own/first/tidegate-agent.yaml"), "cluster: mine\n").expect("a file");
    for (flags, error) in [
        ("--secrets fleet/keys", "inside the fleet"),
        ("--out fleet/values", "inside the fleet"),
        ("--secrets own", "it holds other files"),
        ("--out own", "was not written by this command"),
        ("--server-cluster third", "use first or second"),
        ("--namespace a_b.c", "inner hyphens"),
        ("--servers 3", "three regions"),
        ("--witness three", "no Vantage three"),
        ("--witness one", "no IPv4 address"),
        ("--witness two", "three regions"),
        ("--address 10.0.2.2", "--gossip-address"),
        ("--address one.example", "an address of their own"),
    ] {
        assert_exit(&home.helm(flags), 2, error);
    }
    assert_exit(&home.run("init local --yes"), 0, "");
    assert_exit(&home.run("generate systemd local"), 2, "are both on 127.0.0.1");
    assert_exit(&home.run("generate helm local --image tidegate"), 2, "the fleet has no Cluster");
    assert!(!home.path(".local").exists());
}

#[test]
fn machines_keep_their_servers_and_a_proxy_gets_no_keyring() {
    let home = Home::new();
    assert_exit(&home.run("init three --yes --address 10.0.1.5,10.0.2.5"), 2, "each of the 3 regions");
    assert_exit(&home.run("init three --yes --address 10.0.1.5,10.0.2.5,10.0.3.5"), 0, "");
    assert_exit(&home.run("generate systemd three --address 10.0.1.5,10.0.2.5"), 2, "1, 3 or 5");
    assert_exit(&home.run("generate systemd three"), 0, "");
    let second = home.read(&format!("{SECRETS}/10.0.2.5.sh"));
    assert!(second.contains("etcd://10.0.2.5:2379,10.0.3.5:2379,10.0.1.5:2379/"), "{second}");
    let keyring = home.read(&format!("{SECRETS}/gossip.key"));
    assert!(second.contains(&keyring) && !home.read(&format!("{SECRETS}/proxy-edge.sh")).contains(&keyring));
    assert_exit(&home.run("generate systemd three --address 10.0.1.5"), 2, "the servers of this installation");
    assert_exit(&home.helm(""), 2, "has the credentials of the fleet in");
}

#[test]
fn certificates_of_the_stores_ca_get_the_steps_for_etcd() {
    let home = Home::new();
    assert_exit(&home.run("pki init --trust-domain store.tidegate.internal"), 0, "for etcd");
    assert_exit(&home.run("pki issue server m1 --san 10.0.1.5"), 0, "enable --now tidegate-etcd");
    assert_exit(&home.run("pki issue server server-1"), 0, "--store-cert /etc/tidegate/store.pem");
}

#[test]
fn omitted_flags_keep_their_values() {
    let home = Home::new();
    let flags = "--server-cluster first --address a.example --gossip-address b.example --namespace ops --public-edges";
    assert_exit(&home.helm(flags), 0, "");
    let written = || {
        ["first/tidegate-server", "second/tidegate-agent", "second/tidegate-edge-edge"].map(|file| home.values(file))
    };
    let before = written();
    assert_exit(&home.helm(""), 0, "the only server runs in first");
    assert_eq!(written(), before);
    assert_exit(&home.helm("--public-edges=false"), 0, "");
    assert_eq!(home.values("second/tidegate-edge-edge")["service"]["internal"], "gcp");
}

#[test]
fn neither_flags_nor_costs_move_the_store() {
    let home = Home::new();
    assert_exit(&home.helm(""), 0, "");
    for flags in ["--namespace ops", "--server-cluster first"] {
        assert_exit(&home.helm(flags), 2, "would start an empty store");
    }
    fs::write(home.path("fleet/fleet.yaml"), FLEET.replace("$0.20", "$0.90")).expect("the fleet");
    assert_exit(&home.helm(""), 0, "the only server runs in second");
}

#[test]
fn feeds_that_are_not_installed_get_a_warning() {
    let home = Home::new();
    assert_exit(&home.run("init priced --yes --prices"), 0, "");
    fs::copy(home.path("priced/signals.yaml"), home.path("fleet/signals.yaml")).expect("the feeds");
    assert_exit(&home.helm(""), 0, "signals.yaml are not installed");
}
