//! The steps of the demo, and what each prints.

use super::checks::{self, BackendLogs, Check};
use super::load::{Load, REQUESTS_PER_SECOND, Request};
use crate::client::Client;
use crate::dev::Session;
use crate::dev::backend::request_numbers;
use crate::dev::children::{Children, ProcessLine, Role};
use crate::failure::Failure;
use crate::init::prices::{PRICE_FILE, REHEARSAL_HOUR_SECONDS, price_list};
use crate::init::{Cents, ORDER_PATH, PUBLIC_PATH};
use crate::ui::{out, state};
use std::path::Path;
use std::time::Duration;
use tidegate_api::{DrainAnswer, DrainRequest};
use tidegate_domain::Fleet;
use tidegate_process::file::{Mode, replace_file};
use tokio::sync::mpsc;
use tokio::time::Instant;

const FORBIDDEN: &str = "gcp/us-east4";
const AWS: &str = "aws/eu-central-1";
const GCP: &str = "gcp/europe-west4";
const AZURE: &str = "azure/northeurope";
/// Regions and their countries, the cheapest first.
pub(super) const REGIONS: [(&str, &str); 4] = [(FORBIDDEN, "US"), (AWS, "DE"), (GCP, "NL"), (AZURE, "IE")];

/// Just above Azure's price, so that a move would take hours to repay its cost.
const SMALL_RISE: Cents = Cents(51);
const LARGE_RISE: Cents = Cents(150);

/// A move proceeds in steps, and counts as complete once its target has served this many orders in a row. With two
/// thirds moved, such a run occurs by chance less than once in a billion tries.
const ORDERS_IN_A_ROW: usize = 60;
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a steady state is watched.
const WATCH: Duration = Duration::from_secs(4);

struct Scenario<'a> {
    fleet: &'a Fleet,
    dir: &'a Path,
    children: &'a mut Children,
    /// Includes the backends that have since been killed.
    backends: Vec<ProcessLine>,
    server: Client,
    finished: mpsc::Receiver<Request>,
    /// Every request read from `finished`, in the order of sending.
    requests: Vec<Request>,
}

/// Starts the fleet in `dir` and runs every step. Stops at the first check that fails.
pub(super) async fn run(
    session: &Session<'_>,
    children: &mut Children,
    load: &mut Load,
    dir: &Path,
) -> Result<(), Failure> {
    let began = Instant::now();
    print_introduction();
    let server = session.start(children).await?;
    let backends = children.lines().into_iter().filter(|child| child.role == Role::Backend).collect();
    let finished = load.start();
    let mut scenario =
        Scenario { fleet: session.fleet(), dir, children, backends, server, finished, requests: Vec::new() };
    scenario.steady_state().await?;
    scenario.cloud_dies().await?;
    scenario.price_rises().await?;
    scenario.operator_drains().await?;
    scenario.residency_held()?;
    out!(
        "\nEvery check passed, in {} s. To make a fleet of your own: `tidegate init fleet --prices`",
        began.elapsed().as_secs()
    );
    Ok(())
}

fn print_introduction() {
    out!("A real Tidegate server, probers and proxy run on this machine. The clouds and their prices are simulated,");
    out!(
        "and an hour of prices passes in {REHEARSAL_HOUR_SECONDS} s. All results come from the clients and the backends.\n"
    );
    for (rank, (region, country)) in REGIONS.into_iter().enumerate() {
        let note = if region == FORBIDDEN { "  cheapest, but forbidden for orders" } else { "" };
        out!("   {region:<18} {country}  ${} an hour{note}", Cents::example(rank));
    }
}

impl Scenario<'_> {
    async fn steady_state(&mut self) -> Result<(), Failure> {
        out!(
            "\nClients send {REQUESTS_PER_SECOND} GET requests a second. {ORDER_PATH} must stay in DE, NL or IE, and {PUBLIC_PATH} is public."
        );
        report(&checks::all_orders_served_by(AWS, &self.watch(WATCH).await?))
    }

    async fn cloud_dies(&mut self) -> Result<(), Failure> {
        out!("\n1. A cloud dies: the backend and the prober in aws are killed.");
        let first = self.requests.len();
        self.children.kill(Role::Backend, AWS).await?;
        for vantage in &self.fleet.vantages {
            if self.fleet.regions[vantage.region.at()].name.to_string() == AWS {
                self.children.kill(Role::Prober, vantage.name.as_str()).await?;
            }
        }
        report(&self.await_move(GCP).await?)?;
        report(&checks::none_failed(&self.requests[first..]))
    }

    async fn price_rises(&mut self) -> Result<(), Failure> {
        out!(
            "\n2. A price rises: {GCP} costs ${SMALL_RISE}. Azure is now cheaper, but too little to repay a move soon."
        );
        let first = self.requests.len();
        self.set_price(GCP, SMALL_RISE)?;
        // Longer than the fleet's dwell time, which would hold the traffic whatever the price.
        report(&checks::all_orders_served_by(GCP, &self.watch(2 * WATCH).await?))?;
        out!("   It rises to ${LARGE_RISE}, and a move pays.");
        self.set_price(GCP, LARGE_RISE)?;
        report(&self.await_move(AZURE).await?)?;
        report(&checks::none_failed(&self.requests[first..]))
    }

    async fn operator_drains(&mut self) -> Result<(), Failure> {
        out!("\n3. An operator drains a provider: `tidegate drain azure --reason maintenance`");
        let first = self.requests.len();
        let drain =
            DrainRequest { location: "azure".to_owned(), reason: "maintenance".to_owned(), ..DrainRequest::default() };
        self.server.post::<DrainAnswer>("/v1/drains", &drain).await?;
        report(&self.await_move(GCP).await?)?;
        let afterwards = self.watch(WATCH).await?;
        report(&checks::none_reached(AZURE, &afterwards, &self.backend_logs()?))?;
        report(&checks::none_failed(&self.requests[first..]))
    }

    fn residency_held(&self) -> Result<(), Failure> {
        out!("\n4. Through all of this, the cheapest region was in a forbidden country.");
        let logs = self.backend_logs()?;
        report(&checks::only_public_reached(FORBIDDEN, &logs))?;
        report(&checks::logs_confirm_answers(&self.requests, &logs))
    }

    async fn next_request(&mut self) -> Result<Request, Failure> {
        let request = self.finished.recv().await.ok_or_else(|| Failure::new("the demo's clients have stopped", ""))?;
        self.children.check_running()?;
        self.requests.push(request.clone());
        Ok(request)
    }

    /// The requests that are sent until `period` has passed.
    async fn watch(&mut self, period: Duration) -> Result<Vec<Request>, Failure> {
        let first = self.requests.len();
        let end = Instant::now() + period;
        while self.next_request().await?.sent < end {}
        Ok(self.requests[first..].to_vec())
    }

    async fn await_move(&mut self, target: &str) -> Result<Check, Failure> {
        let began = Instant::now();
        let mut in_a_row: Vec<Request> = Vec::new();
        while in_a_row.len() < ORDERS_IN_A_ROW {
            let request = self.next_request().await?;
            if request.sent > began + MOVE_TIMEOUT {
                let found = format!("{target} did not serve all orders within {} s", MOVE_TIMEOUT.as_secs());
                return Ok(Check { passed: false, found });
            }
            if !request.is_order() {
                continue;
            }
            if request.is_served_by(target) {
                in_a_row.push(request);
            } else {
                in_a_row.clear();
            }
        }
        let seconds = in_a_row[0].finished.saturating_duration_since(began).as_secs_f64();
        Ok(Check { passed: true, found: format!("after {seconds:.1} s, {target} serves all orders") })
    }

    /// Rewrites the file that the server's feed reads. The other regions keep their first prices.
    fn set_price(&self, changed: &str, price: Cents) -> Result<(), Failure> {
        let prices = REGIONS.into_iter().enumerate().map(|(rank, (region, _))| {
            if region == changed { (region, price) } else { (region, Cents::example(rank)) }
        });
        let file = self.dir.join(PRICE_FILE);
        replace_file(&file, price_list(prices), Mode::PRIVATE)
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", file.display()), ""))
    }

    fn backend_logs(&self) -> Result<BackendLogs, Failure> {
        let mut logs = BackendLogs::new();
        for ProcessLine { name, log, .. } in &self.backends {
            let text = std::fs::read_to_string(log)
                .map_err(|error| Failure::new(format!("cannot read {}: {error}", log.display()), ""))?;
            // The backend may be writing its last line, and half of a number would name another request.
            let (complete_lines, _) = text.rsplit_once('\n').unwrap_or_default();
            logs.insert(name.clone(), request_numbers(complete_lines).collect());
        }
        Ok(logs)
    }
}

/// Prints a check, and fails if it did.
fn report(check: &Check) -> Result<(), Failure> {
    out!("   {} {}", state(if check.passed { "ok" } else { "failed" }), check.found);
    if check.passed {
        return Ok(());
    }
    Err(Failure::new(format!("a check of the demo failed: {}", check.found), "report it as a bug, with the logs"))
}
