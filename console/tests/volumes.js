// Steps of operate.js for the Volumes view. The small fleet has no clusters, so the API's response is mocked.
import assert from "node:assert/strict";
import { activate, card, server } from "./browser.js";

const MARKUP = "<script>alert(1)</script> <img src=x>";
const GIB = 2 ** 30;

const migration = (fields) => ({
  kind: "move",
  method: "velero",
  from: "gcp-nl-1",
  to: "aws-de-1",
  reason: "maintenance",
  began_ms: 1_800_000_000_000,
  bytes_done: 0,
  bytes_total: 0,
  copy_ms: 0,
  ...fields,
});

const volume = (name, fields) => ({
  name,
  workload: `payroll/${name}`,
  holder: "gcp-nl-1",
  epoch: 3,
  phase: "serving",
  bytes: 20 * GIB,
  claims: [{ name: `data-${name}-0`, bytes: 20 * GIB, storage_class: "standard" }],
  bucket: "payroll-eu in gcp/europe-west4 (NL)",
  recovery_point_age_ms: 900_000,
  loss_max_ms: 3_600_000,
  risks: [],
  ...fields,
});

export const volumes = [
  volume("serving", { last: migration({ ended_ms: 1_800_000_300_000, write_pause_ms: 42_000, copy_ms: 30_000 }) }),
  volume("new", { holder: null, epoch: 0, phase: "unknown", claims: [], recovery_point_age_ms: null }),
  volume("moving", {
    phase: "final_backup",
    migration: migration({ bytes_done: 5 * GIB, bytes_total: 20 * GIB, write_pause_ms: 12_000, progress: MARKUP }),
    last: migration({ kind: "failover", ended_ms: 1_800_000_300_000, loss_ms: 260_100 }),
  }),
  volume("failing-over", {
    phase: "restoring",
    migration: migration({ kind: "failover", loss_ms: 900_000, failed_backups: ["db-2"] }),
  }),
  volume("stuck", {
    blocked: `the newest backup is older than lossMax ${MARKUP}`,
    recovery_point_age_ms: 10_800_000,
    risks: [`the last backup failed: ${MARKUP}`],
    last: migration({ ended_ms: 1_800_000_300_000, reason: MARKUP, error: "the restore timed out" }),
  }),
];

export async function volumesAreShownOnlyIfThereAreAny(page) {
  const link = page.getByRole("link", { name: "Volumes", exact: true });
  // The open view is always listed, so the link is counted on another one.
  await page.goto(`${server}/console/#/drains`);
  await page.getByRole("heading", { name: "Drains", level: 1 }).waitFor();
  assert.equal(await link.count(), 0);
  await page.goto(`${server}/console/#/volumes`);
  await page.getByText("No volumes are managed").waitFor();
  assert.equal(await page.locator(".page-head code").innerText(), "tidegate volumes");
  await page.route("**/v1/volumes", (route) => route.fulfill({ json: { volumes: [], pinned: [`cache ${MARKUP}`] } }));
  await page.reload();
  await link.waitFor();
  await card(page, "Pinned workloads").getByText(MARKUP).waitFor();
  await page.unroute("**/v1/volumes");
}

export async function volumesShowTheirStateWithTheBlockedFirst(page) {
  await page.route("**/v1/volumes", (route) => route.fulfill({ json: { volumes, pinned: [] } }));
  await page.reload();
  const expected = {
    stuck: [`BLOCKED: the newest backup is older than lossMax ${MARKUP}`, "3 h, too old", "backup failed", "abandoned"],
    moving: ["Move from gcp-nl-1 to aws-de-1", "25% of 20 GiB", "paused for 12 s", "At most 4 min 21 s", MARKUP],
    "failing-over": ["Up to 15 min of writes may be lost", "because db-2 could not be restored"],
    serving: ["Epoch 3", "15 min", "60 min", "payroll-eu in gcp/europe-west4 (NL)", "paused for about 42 s"],
    new: ["Unknown until all clusters have reported", "no backup"],
  };
  for (const [name, texts] of Object.entries(expected)) {
    for (const text of texts) await card(page, name).getByText(text).waitFor();
  }
  assert.deepEqual(await page.locator("main h2").allInnerTexts(), Object.keys(expected));
  assert.deepEqual(await page.locator("[aria-current=step]").allInnerTexts(), ["final backup", "restoring"]);
  assert.equal(await card(page, "failing-over").getByLabel("Steps").getByRole("listitem").count(), 4);
  await activate(page, card(page, "serving").getByText("1 claim, 20 GiB"));
  await page.getByRole("row", { name: "data-serving-0 20 GiB standard" }).waitFor();
  assert.equal(await page.locator("main script, main img").count(), 0);
  await page.unroute("**/v1/volumes");
}
