// Steps of operate.js for evacuations. The small fleet holds no data, so the API's responses are mocked.
import assert from "node:assert/strict";
import { activate, api, card, server } from "./browser.js";

const MARKUP = "<script>alert(1)</script> <img src=x>";
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const item = (id, kind, state, detail, fields) => ({ id, kind, state, detail, since_ms: 0, ...fields });

const primary = item("member:payroll/pg-a", "database_member", "moving", "is the primary; it is switched over");
const items = [
  primary,
  item("pods:payroll/aws-de", "pods", "unknown", `cannot be observed: ${MARKUP}`, { action: "attest" }),
  item("member:ledger/pg-a", "database_member", "staying", "leaves only if an admin confirms", { action: "confirm" }),
  item("backups:ledger", "backups", "staying", "may remain", { action: "confirm_restore", classes: ["ledger/eu"] }),
  item("volumes:payroll/aws-de", "volumes", "gone", "are kept, because Tidegate deletes no data", {
    action: "attest",
    attestation: { by: "anna", reason: `the disks are shredded ${MARKUP}`, at_ms: 1_800_000_000_000 },
  }),
];

export const residency = { id: "residency", title: "everything in a forbidden country", result: "moving", items };

const refusal = (code, message, lift, details) => ({ code, message, lift, details, state_changed: false });

async function openAs(page, role, view, evacuations) {
  await page.route("**/v1/whoami", (route) => route.fulfill({ json: { subject: "anna", role } }));
  await page.route("**/v1/evacuations", (route) => route.fulfill({ json: { evacuations } }));
  await page.goto(`${server}/console/#/${view}`);
  await page.reload();
}

/** Answers the POST requests to `path` with `responses` in turn, and collects their bodies. */
async function mockPosts(page, path, responses) {
  const bodies = [];
  await page.route(`**/v1/${path}`, (route) =>
    route.fulfill(responses[bodies.push(route.request().postDataJSON()) - 1]),
  );
  return bodies;
}

async function endMocks(page) {
  await page.unrouteAll();
  await page.reload();
}

export async function residencyListsItsItemsWithoutActionsForAnOperator(page) {
  await openAs(page, "operator", "residency", [residency]);
  const shown = card(page, "Everything in a forbidden country");
  await shown.locator("header").getByText("moving").waitFor();
  assert.deepEqual(
    await shown.locator("tbody strong").allInnerTexts(),
    items.map(({ id }) => id),
  );
  await shown.getByText(/Attested by anna on .*: the disks are shredded <script>/).waitFor();
  assert.equal(await shown.locator("button, script, img").count(), 0);
  await endMocks(page);
}

export async function adminAttestsAndConfirmsOnlyTheItemsThatAllowIt(page) {
  const bodies = await mockPosts(page, "evacuations/residency/actions", [
    { json: { changed: true, sentences: ["pods:payroll/aws-de is gone"] } },
    { status: 400, json: refusal("TG-1003", "member:ledger/pg-a cannot be confirmed", "list the items") },
  ]);
  await openAs(page, "admin", "residency", [residency]);
  const dialog = page.getByRole("dialog");
  await button(page, "Attest pods:payroll/aws-de").waitFor();
  assert.deepEqual(await page.locator("tbody button").allInnerTexts(), ["Attest", "Confirm"]);

  await activate(page, button(page, "Attest pods:payroll/aws-de"));
  // Neither an empty reason nor Enter in the field may send a request.
  await button(dialog, "Attest").click();
  await dialog.getByLabel("Reason").fill("the cluster is deleted");
  await page.keyboard.press("Enter");
  await activate(page, button(dialog, "Attest"));
  await dialog.getByText("Attested.").waitFor();
  await activate(page, button(dialog, "Close"));

  await button(page, "Confirm member:ledger/pg-a").click();
  await dialog.getByLabel("Reason").fill("agreed with its owner");
  await button(dialog, "Confirm").click();
  await dialog.getByRole("alert").getByText("cannot be confirmed").waitFor();
  assert.deepEqual(bodies, [
    { action: "attest", items: ["pods:payroll/aws-de"], reason: "the cluster is deleted" },
    { action: "confirm", items: ["member:ledger/pg-a"], reason: "agreed with its owner" },
  ]);
  await endMocks(page);
}

export async function drainIsNotShownAsDrainedWhileAnItemMoves(page) {
  const drain = { id: 7, place: "one/a", by: "anna", reason: "leaving", waits: [], phase: "emptying" };
  const status = { ...(await (await api("status")).json()), drains: [drain] };
  await page.route("**/v1/status*", (route) => route.fulfill({ json: status }));
  const evacuation = { id: "7", title: "the drain of one/a", result: "moving", items: [primary] };
  await openAs(page, "operator", "drains", [evacuation, residency]);
  await card(page, "The drain of one/a").getByText(primary.detail).waitFor();
  assert.deepEqual(await page.locator("main h2").allInnerTexts(), ["Active drains", "The drain of one/a"]);
  await page.goto(`${server}/console/#/regions`);
  const row = page.getByRole("row", { name: /one\/a/ });
  await row.getByText("draining", { exact: true }).waitFor();
  drain.phase = "done";
  await row.getByText("drained", { exact: true }).waitFor();
  await endMocks(page);
}

export async function refusalStaysVisibleWhileItsFlagsAreSet(page) {
  const bodies = await mockPosts(page, "drains", [
    { status: 409, json: refusal("TG-2001", "it is unsafe", "add them", ["--keep-databases", "--break-glass"]) },
    { json: { id: 0, changed: false, steps: [], splits: [], items: [{ ...primary, state: "staying" }] } },
  ]);
  await openAs(page, "admin", "drains", []);
  const dialog = page.getByRole("dialog");
  await button(page, "New drain").click();
  await dialog.getByLabel("Location").fill("one");
  await dialog.getByLabel("Reason").fill("leaving");
  await page.keyboard.press("Enter");
  await dialog.getByRole("alert").getByText("--keep-databases").waitFor();
  await dialog.getByLabel("Keep databases").check();
  await dialog.getByRole("alert").getByText("--break-glass").waitFor();
  await dialog.getByLabel("Break glass").check();
  await button(dialog, "Preview").click();
  await dialog.getByRole("row", { name: /pg-a.*staying/ }).waitFor();
  const command = await dialog.locator(".command code").innerText();
  assert.equal(command, "tidegate drain one --keep-databases --break-glass --reason leaving");
  const plain = { place: "one", reason: "leaving", dry_run: true };
  assert.deepEqual(bodies, [plain, { ...plain, keep_databases: true, break_glass: true }]);
  // The preview was of another request, so it must not allow this one.
  await dialog.getByLabel("Keep databases").uncheck();
  await button(dialog, "Confirm drain").waitFor({ state: "detached" });
  await endMocks(page);
}
