// Responses for the views that no staged incident fills, by their path below /v1/.
import { dns } from "./edges.js";
import { residency } from "./evacuations.js";
import { volumes } from "./volumes.js";

export const EVACUATIONS = { evacuations: { evacuations: [residency] } };

export const VOLUMES = { volumes: { volumes, pinned: [] } };

const scheduled_ms = 29_979_360 * 60_000;
const grant = { granted_ms: scheduled_ms, cost_micros: 41_000_000, carbon_grams: 5_200 };
const grants = [
  { ...grant, cluster: "aws-de", country: "DE", reason: "it is the cheapest" },
  { ...grant, cluster: "gcp-nl", country: "NL", reason: "aws-de is down, and it is within the carbon ceiling" },
];
const batch = { name: "payroll-run", cron_job: "payroll/monthly", safe_to_run_twice: true };

export const RUNS = {
  runs: {
    batches: [{ ...batch, problems: ["the CronJob in azure-nl has no time zone; set `spec.timeZone`"] }],
    runs: [{ batch: batch.name, job: "monthly-29979360", scheduled_ms, state: "running", grants }],
  },
};

export const [DNS_NAME] = dns.names;

export const DNS = {
  dns,
  [`explain/name/${DNS_NAME.name}`]: {
    name: { ...DNS_NAME, zone: "gslb.shop.test", edges: DNS_NAME.edges.map((e) => ({ ...e, tier: 1, weight: 1 })) },
    edges: dns.edges,
    messages: ["edge-de is down, so edge-be gets all answers"],
    servers: dns.servers,
    recent_events: [],
  },
};

const enforcement = {
  enforced: false,
  summary: "cell azure has not confirmed it",
  confirmed: ["aws"],
  waiting_for: ["azure"],
  missing_edges: [],
};

const cell = (name, fields) => ({
  name,
  state: "active",
  in_sync: true,
  leader: `${name}-server-1`,
  revision: "3fa2c1d0",
  client_groups: ["edge-de"],
  ...fields,
});

const quota = {
  region: "two/b",
  owner: "azure",
  cell: "aws",
  used_milli_rps: 300_000,
  quota_milli_rps: 400_000,
  limit_milli_rps: 800_000,
  lent_milli_rps: 50_000,
};

export const CELLS = {
  cells: {
    here: "aws",
    revision: "3fa2c1d0",
    enforcement,
    cells: [
      cell("aws", { regions: ["one/a"] }),
      cell("azure", { regions: ["two/b"], state: "silent", in_sync: false, last_seen_ms: 90_000 }),
    ],
    denies: [{ id: "aws-1", country: "FR", by: "anna", reason: "a ruling", at_ms: 1_800_000_000_000, enforcement }],
    quotas: [quota],
    problems: ["cell azure has been silent for 90 s"],
    limitations: ["it cannot raise its quota in two/b"],
  },
};
