// The console on the small fleet: the service `shop` in one/a (Germany) and two/b (the Netherlands).
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { activate, api, card, connection, inject, post, run, server, token, viewLink } from "./browser.js";
import { mapShowsEdgesAndTheNamesThatLeadToThem } from "./edges.js";
import {
  adminAttestsAndConfirmsOnlyTheItemsThatAllowIt,
  drainIsNotShownAsDrainedWhileAnItemMoves,
  refusalStaysVisibleWhileItsFlagsAreSet,
  residencyListsItsItemsWithoutActionsForAnOperator,
} from "./evacuations.js";
import {
  failingRequestsLeadEveryView,
  figuresThatOutlastEveryProxyAreNoAllClear,
  oneCauseIsListedOnceAndAsText,
  readinessShowsEveryPrerequisiteOfALoss,
} from "./readiness.js";
import { volumesAreShownOnlyIfThereAreAny, volumesShowTheirStateWithTheBlockedFirst } from "./volumes.js";

const REASON = `-it's <script>alert(1)</script> <img src=x> "$HOME" \`pwd\``;
const shell = (line) => spawnSync("sh", ["-c", line], { encoding: "utf8" });
const drains = async () => (await (await api("drains")).json()).drains;
const button = (scope, name) => scope.getByRole("button", { name, exact: true });
const regionRow = (page, name) => card(page, "Regions").getByRole("row").filter({ hasText: name });
const isFocused = (target) => target.evaluate((element) => element === document.activeElement);

async function go(page, name) {
  await viewLink(page, name).press("Enter");
  await page.locator("h1:focus").getByText(name).waitFor();
}

/** Types a reason into the open dialog and previews the request. */
async function preview(page, reason) {
  await page.locator("[name=reason]:focus").waitFor();
  await page.keyboard.insertText(reason);
  await page.keyboard.press("Enter");
  await page.getByText("Preview. Nothing has changed yet.").waitFor();
}

async function viewerSignsInAndCanOnlyPreviewADrain(page) {
  await page.goto(server);
  await page.getByLabel("Access token").fill("tg_wrong");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("The token was refused").waitFor();
  await page.getByLabel("Access token").fill(token("viewer"));
  await page.keyboard.press("Enter");
  await button(page, "Preview a drain of one/a").click();
  await preview(page, "only looking");
  await page.getByText("confirming needs an operator").waitFor();
  assert.ok(await button(page, "Confirm drain").isDisabled());
  assert.equal(await post("viewer", "drains", { place: "one/a", reason: "only looking" }), 403);
  assert.deepEqual(await drains(), []);
  await page.keyboard.press("Escape");
  assert.ok(await isFocused(button(page, "Preview a drain of one/a")));
  await button(page, "Sign out").click();
  assert.equal(await page.evaluate(() => sessionStorage.length), 0);
}

async function linkSignsInAndLeavesNoTokenInTheAddress(page) {
  await page.goto("about:blank");
  await page.goto(`${server}/console/#token=${token("operator")}`);
  await connection(page, "Live");
  await page.getByText("operator-person").waitFor();
  assert.equal(page.url(), `${server}/console/#/`);
}

async function mapShowsForbiddenCountriesInBothThemes(page) {
  await page.locator('.land.forbidden[data-country="FR"]').waitFor();
  await page.locator('.land.permitted[data-country="NL"]').waitFor();
  await page.locator(".map-label", { hasText: "Germany" }).getByText("60%").waitFor();
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await button(page, "Dark theme").click();
  assert.notEqual(await background(), light);
}

async function viewsThatTheFleetDoesNotUseAreNotListed(page) {
  await connection(page, "Live");
  await viewLink(page, "Servers").waitFor();
  for (const name of ["Databases", "Kubernetes", "Cells"]) await viewLink(page, name).waitFor({ state: "detached" });
}

async function everyViewShowsACommandThatTheCliAccepts(page) {
  const views = {
    services: "shop.test",
    databases: "No databases",
    cost: "No prices",
    audit: "only looking",
    incidents: "Open and past incidents",
    runbooks: "Each page covers one alert or symptom",
    residency: "Everything in a forbidden country",
    drains: "Nothing is drained",
  };
  for (const [name, text] of Object.entries(views)) {
    await page.goto(`${server}/console/#/${name}`);
    await page.getByText(text).first().waitFor();
    const { status, stderr } = shell(await page.locator(".page-head code").innerText());
    assert.ok(status === 0 || stderr.includes("cost evaluation is not configured"), `${name}: ${stderr}`);
  }
}

async function whatIfShowsTheLossOfAProvider(page) {
  await go(page, "What-if");
  await page.getByRole("checkbox", { name: "one", exact: true }).press("Space");
  await page.locator("fieldset:disabled").getByText("Change a price").waitFor();
  await activate(page, button(page, "Show the plan"));
  await card(page, "Traffic that would move").getByText("two/b 100%").waitFor();
  assert.equal(await page.locator(".page-head code").innerText(), "tidegate plan --lose one");
}

async function operatorDrainsByKeyboard(page) {
  await go(page, "Overview");
  await activate(page, button(page, "Drain one/a"));
  await preview(page, REASON);
  await page.getByRole("dialog").getByText("two/b 100%").waitFor();
  const command = await page.locator("dialog .command code").innerText();
  assert.equal(shell(`printf '%s|' ${command}`).stdout, `tidegate|drain|one/a|--reason=${REASON}|`);
  assert.equal(shell(`${command} --dry-run`).status, 3);
  assert.deepEqual(await drains(), []);
  await activate(page, button(page, "Confirm drain"));
  await page.getByText("The drain has started.").waitFor();
  await page.keyboard.press("Escape");
  assert.deepEqual(
    (await drains()).map((d) => [d.place, d.by, d.reason]),
    [["one/a", "operator-person", REASON]],
  );
  await regionRow(page, "one/a").getByText("0%", { exact: true }).waitFor();
}

async function drainHasABannerAndIsNotGreen(page) {
  await page
    .locator(".banners")
    .getByText(/Drain(ed|ing): one\/a/)
    .waitFor();
  await page
    .locator(".map-label.info", { hasText: "Germany" })
    .getByText(/drain(ed|ing)/)
    .waitFor();
  assert.equal(await regionRow(page, "one/a").locator(".good").count(), 0);
}

async function pauseHasABannerInEveryView(page) {
  const automation = (action) => post("operator", "automation", { action, kind: "safety", reason: "an upgrade" });
  const banner = page.locator(".banners").getByText("Safety moves are paused.");
  assert.equal(await automation("pause"), 200);
  await go(page, "Services");
  await banner.waitFor();
  await go(page, "Overview");
  await banner.waitFor();
  assert.equal(await automation("resume"), 200);
  await banner.waitFor({ state: "detached" });
}

/** The small fleet's backends do not fail requests, so the API's responses are mocked. */
async function mapIsNotGreenWhileRequestsFail(page) {
  const failing = [{ service: "shop", requests: 200, errors: 120, error_bps: 6_000 }];
  const status = { ...(await (await api("status")).json()), failing };
  const figures = { requests: 120, failed: 120, tries: 0, milli_rps: 12_000, success_bps: 0 };
  const impact = { regions: [{ name: "one/a", state: "outage", figures }] };
  await page.route("**/v1/status*", (route) => route.fulfill({ json: status }));
  await page.route(/\/v1\/impact\?/, (route) => route.fulfill({ json: impact }));
  await page.getByText("Users are affected: 60% of the requests to shop fail.").waitFor();
  await page.locator(".map-label.bad", { hasText: "Germany" }).getByText("failing").waitFor();
  assert.equal(await page.locator(".map .good").count(), 0);
  await page.unrouteAll();
  await page.locator(".marker.good").first().waitFor();
}

async function phoneHasAMenuAndNoCoveredColumn(page) {
  await page.setViewportSize({ width: 390, height: 844 });
  assert.ok((await page.getByRole("complementary").boundingBox()).height < 70);
  await button(page, "Menu").click();
  await go(page, "Services");
  await page.getByRole("navigation").waitFor({ state: "hidden" });
  await page.goto(`${server}/console/#/`);
  const health = await regionRow(page, "one/a").getByText("healthy").boundingBox();
  const drain = await button(page, "Drain one/a").boundingBox();
  assert.ok(drain.x > health.x + health.width);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));
  await page.setViewportSize({ width: 1440, height: 900 });
}

async function reasonIsShownAsText(page) {
  for (const view of ["Overview", "Audit", "Drains"]) {
    await viewLink(page, view).click();
    await page.getByRole("heading", { name: view, exact: true }).waitFor();
    await page.getByText(REASON).filter({ visible: true }).first().waitFor();
    assert.equal(await page.locator("main script, main img").count(), 0);
  }
}

async function serviceHistorySurvivesAReload(page) {
  await page.goto(`${server}/console/#/services/shop`);
  await page.reload();
  await card(page, "Why each region is or is not used")
    .getByRole("row", { name: /one\/a.*drained by/ })
    .waitFor();
  // Only an earlier sample can put the drained region into the legend.
  await page.getByRole("figure", { name: "Shares over time" }).getByText("one/a").waitFor();
}

async function operatorRestoresByKeyboard(page) {
  await go(page, "Drains");
  await activate(page, button(page, "Restore one/a"));
  await preview(page, "done");
  await page.locator("[name=reason]").fill("maintenance is over");
  await button(page, "Confirm restore").waitFor({ state: "detached" });
  await page.keyboard.press("Enter");
  await activate(page, button(page, "Confirm restore"));
  await page.getByText("Nothing is drained").waitFor();
  await activate(page, button(page, "Close"));
  await page.locator("h1:focus").waitFor();
  assert.deepEqual(await drains(), []);
  await go(page, "Overview");
  await regionRow(page, "one/a").getByText("60%").waitFor();
}

async function outageIsPushedToThePage(page) {
  // Polling waits for seconds. Without such timers, only the event stream can update the page.
  await page.addInitScript(() => {
    if (!sessionStorage.getItem("drop-timers")) return;
    const original = window.setTimeout;
    window.droppedTimers = 0;
    window.setTimeout = (callback, ms) => (ms >= 2_000 ? -++window.droppedTimers : original(callback, ms));
  });
  await page.evaluate(() => sessionStorage.setItem("drop-timers", "yes"));
  await page.reload();
  await regionRow(page, "one/a").getByText("healthy").waitFor();
  assert.ok(await page.evaluate(() => window.droppedTimers > 0));
  await page.evaluate(() => {
    const shown = () => document.querySelector(".marker.bad") && document.title.startsWith("Outage");
    const observer = new MutationObserver(() => shown() && (window.shownAt ??= Date.now()));
    observer.observe(document.body, { subtree: true, childList: true, attributes: true, characterData: true });
  });
  const killedAt = Date.now();
  await inject("kill one/a");
  const shownAt = await (await page.waitForFunction(() => window.shownAt)).jsonValue();
  await regionRow(page, "two/b").getByText("100%").waitFor();
  const events = (await (await api("events")).text())
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  const verdict = events.find((e) => e.kind === "verdict" && e.about === "one/a" && e.text.includes("to down"));
  console.log(
    `The outage was shown ${shownAt - verdict.at_ms} ms after the verdict, and ${shownAt - killedAt} ms after the fault.`,
  );
  assert.ok(shownAt - verdict.at_ms < 2_000);
  await page.evaluate(() => sessionStorage.removeItem("drop-timers"));
  await page.reload();
}

async function outageLeadsFromAnotherViewToItsRunbook(page) {
  await go(page, "Audit");
  await page.locator('.banners a[href^="#/problems?id="]').click();
  await page.getByRole("heading", { level: 1, name: /^shop fails its health check in one/ }).waitFor();
  await card(page, "Evidence").getByRole("listitem").first().waitFor();
  await card(page, "Summary").getByRole("link", { name: "Open the runbook" }).click();
  await page.getByRole("article").getByText("What to do.").waitFor();
  assert.doesNotMatch(await page.getByRole("article").innerText(), /`|\*\*|\]\(/);
}

async function incidentIsCopiedAsMarkdown(page) {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goBack();
  await page.getByRole("link", { name: "What changed? See the timeline" }).click();
  await card(page, "Timeline").getByText("symptom", { exact: true }).first().waitFor();
  await button(page, "Copy as Markdown").click();
  await button(page, "Copied").waitFor();
  assert.match(await page.evaluate(() => navigator.clipboard.readText()), /^# Incident /);
  await go(page, "Overview");
  await page.locator(".map .marker.bad").waitFor();
}

async function lostConnectionIsShownUntilTheServerReturns(page) {
  await inject("kill the server");
  await page.getByRole("alert").getByText("The connection to the server is lost.").waitFor();
  await connection(page, "Not live");
  await page.locator(".offline .map").waitFor();
  await page.locator(".tile", { hasText: "Status" }).getByText("Unknown").waitFor();
  assert.equal(await page.locator(".offline .good").count(), 0);
  assert.match(await page.title(), /^Not live/);
  await inject("restart the server");
  await connection(page, "Live");
  // A panel that asked while the server was still loading stays stale until it asks again.
  await page.locator(".offline").first().waitFor({ state: "detached" });
}

await run(
  viewerSignsInAndCanOnlyPreviewADrain,
  linkSignsInAndLeavesNoTokenInTheAddress,
  mapShowsForbiddenCountriesInBothThemes,
  mapShowsEdgesAndTheNamesThatLeadToThem,
  viewsThatTheFleetDoesNotUseAreNotListed,
  everyViewShowsACommandThatTheCliAccepts,
  volumesAreShownOnlyIfThereAreAny,
  volumesShowTheirStateWithTheBlockedFirst,
  residencyListsItsItemsWithoutActionsForAnOperator,
  adminAttestsAndConfirmsOnlyTheItemsThatAllowIt,
  drainIsNotShownAsDrainedWhileAnItemMoves,
  refusalStaysVisibleWhileItsFlagsAreSet,
  readinessShowsEveryPrerequisiteOfALoss,
  oneCauseIsListedOnceAndAsText,
  failingRequestsLeadEveryView,
  figuresThatOutlastEveryProxyAreNoAllClear,
  whatIfShowsTheLossOfAProvider,
  operatorDrainsByKeyboard,
  drainHasABannerAndIsNotGreen,
  reasonIsShownAsText,
  serviceHistorySurvivesAReload,
  operatorRestoresByKeyboard,
  pauseHasABannerInEveryView,
  mapIsNotGreenWhileRequestsFail,
  phoneHasAMenuAndNoCoveredColumn,
  outageIsPushedToThePage,
  outageLeadsFromAnotherViewToItsRunbook,
  incidentIsCopiedAsMarkdown,
  lostConnectionIsShownUntilTheServerReturns,
);
