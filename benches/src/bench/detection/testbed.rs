//! Testbed shared by both implementations: network, files, command lines, and one queue of membership events
//! timestamped on arrival.

use super::SEEDS;
use anyhow::{Context, Result};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tidegate_harness::clock::now_ns;
use tidegate_harness::network::Network;
use tidegate_harness::paths::{on_path, program, write_private};
use tidegate_harness::relay::Relay;
use tidegate_harness::testbed::BaseTestbed;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::{Mutex, mpsc};

/// Last octet of a member's address.
pub(super) fn last_octet(member: usize) -> u8 {
    u8::try_from(10 + member).unwrap_or(u8::MAX)
}

/// Number of targets of a reporting prober. They share one address and are probed rarely, so probing adds little
/// overhead.
const TARGETS: usize = 100;
const PROBE_INTERVAL_MS: u64 = 10_000;
pub(super) const TARGET_PORT: u16 = 9000;

/// The program that a member runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberKind {
    /// `health-prober` still waiting for its first target list, so it only gossips.
    Ours,
    /// `health-prober` with targets that stay healthy.
    OursReporting,
    /// HashiCorp Serf, as packaged by Debian.
    Serf,
}

/// A membership change logged by a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberEvent {
    pub(super) at_ns: u64,
    pub(super) kind: MemberKind,
    pub(super) observer: usize,
    /// Incarnation of the observer.
    pub(super) incarnation: u64,
    pub(super) subject: usize,
    pub(super) up: bool,
}

#[derive(Debug)]
pub(super) struct GossipTestbed {
    testbed: BaseTestbed,
    prober: PathBuf,
    serf: PathBuf,
    /// Display name of the peer implementation.
    pub(super) peer: String,
    event_tx: mpsc::UnboundedSender<MemberEvent>,
    event_rx: Mutex<mpsc::UnboundedReceiver<MemberEvent>>,
}

impl Deref for GossipTestbed {
    type Target = BaseTestbed;
    fn deref(&self) -> &BaseTestbed {
        &self.testbed
    }
}

impl GossipTestbed {
    pub(super) fn new(testbed: BaseTestbed) -> Result<Self> {
        let serf = on_path("serf").context("serf is not on PATH: `cargo xtask bench detection` installs it")?;
        let prober = program("health-prober")?;
        write_private(&testbed.paths.file("gossip.key"), &format!("{}\n", tidegate_harness::random_hex(32)))?;
        std::fs::write(testbed.paths.file("targets.json"), targets(&testbed.network))?;
        let (event_tx, event_rx) = mpsc::unbounded_channel();
        let peer = peer(&serf)?;
        Ok(Self { testbed, prober, serf, peer, event_tx, event_rx: Mutex::new(event_rx) })
    }

    pub(super) fn relay(&self) -> Result<&Relay> {
        self.network.relay().context("the testbed has no relay")
    }

    /// Waits for the next event from any member.
    pub(super) async fn next_event(&self) -> MemberEvent {
        // The channel never closes, because the testbed holds a sender.
        let Some(event) = self.event_rx.lock().await.recv().await else { return std::future::pending().await };
        event
    }

    /// Command line of a member.
    pub(super) fn command(&self, kind: MemberKind, member: usize) -> Vec<String> {
        let at = |i: usize, port: u16| format!("{}:{port}", self.network.address(last_octet(i)));
        let file = |name: &str| self.paths.file(name).display().to_string();
        let seeds = (0..SEEDS).filter(|seed| *seed != member);
        let name = format!("n{member}");
        if kind == MemberKind::Serf {
            let mut argv = vec![self.serf.display().to_string(), "agent".to_owned()];
            let (bind, rpc) = (at(member, 7947), "127.0.0.1:7373".to_owned());
            for (flag, value) in [("node", name), ("bind", bind), ("rpc-addr", rpc), ("profile", "lan".to_owned())] {
                argv.extend([format!("-{flag}"), value]);
            }
            argv.extend(["-retry-interval".to_owned(), "1s".to_owned()]);
            argv.extend(seeds.flat_map(|seed| ["-retry-join".to_owned(), at(seed, 7947)]));
            return argv;
        }
        let mut argv = vec![self.prober.display().to_string()];
        let (gossip, metrics) = (at(member, 7946), at(member, 9102));
        for (flag, value) in [("name", name), ("gossip", gossip), ("metrics", metrics), ("keyring", file("gossip.key"))]
        {
            argv.extend([format!("--{flag}"), value]);
        }
        argv.extend(seeds.flat_map(|seed| ["--seed".to_owned(), at(seed, 7946)]));
        if kind == MemberKind::OursReporting {
            argv.extend(["--targets".to_owned(), file("targets.json")]);
        } else {
            // Nothing serves a target list at this address, so the prober only gossips.
            argv.extend(["--server".to_owned(), format!("http://{}", at(member, 1))]);
            argv.push("--insecure-plaintext".to_owned());
        }
        argv
    }

    pub(super) fn start(&self, kind: MemberKind, member: usize, incarnation: u64) -> Result<Child> {
        let argv = [self.network.prefix(&format!("n{member}")), self.command(kind, member)].concat();
        let mut command = Command::new(&argv[0]);
        command.args(&argv[1..]).env("NO_COLOR", "1").kill_on_drop(true);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| argv.join(" "))?;
        if let Some(pid) = child.id() {
            self.slot.process(pid);
        }
        let source = (kind, member, incarnation);
        self.listen(child.stdout.take(), source);
        self.listen(child.stderr.take(), source);
        Ok(child)
    }

    /// Timestamps each line on arrival and forwards membership events. Other lines are written to disk for debugging
    /// when the member exits.
    fn listen(&self, from: Option<impl AsyncRead + Send + Unpin + 'static>, source: (MemberKind, usize, u64)) {
        let (kind, observer, incarnation) = source;
        let (Some(from), event_tx) = (from, self.event_tx.clone()) else { return };
        let log = self.paths.log(&format!("{kind:?}-{observer}"));
        tokio::spawn(async move {
            let mut lines = BufReader::new(from).lines();
            let mut other_lines = String::new();
            while let Ok(Some(line)) = lines.next_line().await {
                let at_ns = now_ns();
                match parse_event(kind, &line) {
                    Some((subject, up)) => {
                        _ = event_tx.send(MemberEvent { at_ns, kind, observer, incarnation, subject, up })
                    }
                    None if other_lines.len() < 16_384 => other_lines.push_str(&format!("{line}\n")),
                    None => {}
                }
            }
            if !other_lines.is_empty() {
                let _ = std::fs::write(log, other_lines);
            }
        });
    }
}

fn targets(network: &Network) -> String {
    let target = |i: usize| {
        serde_json::json!({
            "endpoint": format!("target-{i}"), "host": network.address(1).to_string(), "port": TARGET_PORT,
            "check": {"kind": {"tcp": {}}, "interval_ms": PROBE_INTERVAL_MS, "timeout_ms": 2_000, "unhealthy_after": 3,
                "healthy_after": 1},
        })
    };
    serde_json::json!({"format": 1, "targets": (0..TARGETS).map(target).collect::<Vec<_>>()}).to_string()
}

/// Returns a label such as `serf 0.9.4~ds1-1+b13 (reports itself as Serf v0.8.2-dev)`.
fn peer(serf: &Path) -> Result<String> {
    let out = std::process::Command::new(serf).arg("version").output().context("cannot run serf")?;
    let own = String::from_utf8_lossy(&out.stdout).lines().next().unwrap_or("").trim().to_owned();
    let package = std::fs::read_to_string(serf.with_file_name("serf.version")).unwrap_or_default();
    let package = package.trim();
    Ok(if package.is_empty() { format!("serf {own}") } else { format!("serf {package} (reports itself as {own})") })
}

/// Parses a log line into a member index and whether that member is up.
fn parse_event(kind: MemberKind, line: &str) -> Option<(usize, bool)> {
    let (up, rest) = match kind {
        MemberKind::Serf => {
            let (event, rest) = line.split_once("serf: Event")?.1.split_once(": ")?;
            let up = match event {
                "MemberJoin" => true,
                "MemberFailed" | "MemberLeave" => false,
                _ => return None,
            };
            (up, rest)
        }
        MemberKind::Ours | MemberKind::OursReporting => {
            let up = line.contains(" member up name=");
            if !up && !line.contains(" no path to member name=") {
                return None;
            }
            (up, line.rsplit_once("name=")?.1)
        }
    };
    let name = rest.split_whitespace().next()?;
    Some((name.strip_prefix('n')?.parse().ok()?, up))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_membership_log_lines() {
        let failed = "    2026/11/25 15:44:27 [INFO] serf: EventMemberFailed: n7 198.18.0.17";
        assert_eq!(parse_event(MemberKind::Serf, failed), Some((7, false)));
        assert_eq!(parse_event(MemberKind::Serf, &failed.replace("Failed", "Join")), Some((7, true)));
        assert_eq!(parse_event(MemberKind::Serf, "[INFO] serf: EventMemberUpdate: n7"), None);
        assert_eq!(parse_event(MemberKind::Serf, "[INFO] memberlist: Suspect n7 has failed, no acks received"), None);
        let lost = "2026-11-25T15:58:06Z  WARN health_prober::cli: no path to member name=n31";
        assert_eq!(parse_event(MemberKind::Ours, lost), Some((31, false)));
        assert_eq!(parse_event(MemberKind::Ours, "INFO health_prober::cli: member up name=n3"), Some((3, true)));
        assert_eq!(parse_event(MemberKind::Ours, "INFO health_prober::cli: gossip name=n3"), None);
    }
    #[test]
    fn member_addresses_and_target_count() {
        assert_eq!((last_octet(0), last_octet(super::super::MEMBERS - 1)), (10, 41));
        let text = targets(&Network::Loopback { slot: 3 });
        assert_eq!(text.matches("target-").count(), TARGETS);
    }
}
