// For each staged incident: what the console must say, and the views that are toured.
//
// A view is toured in the incident that gives it content. The stops in `afterRepair` do not need the fault, so they use
// the half minute that an incident takes to end.
//
// A stop has a `name` and an `address`, which may be a function of the fleet. It can also have:
// - `shows`: a text that the view must show;
// - `mocks`: responses by their path below /v1/;
// - `enter` and `leave`: steps before and after the inspection;
// - `viewports`: its sizes, if it does not exist at both.
import { server, token } from "./browser.js";
import { CELLS, DNS, DNS_NAME, EVACUATIONS, RUNS, VOLUMES } from "./tour-mocks.js";
import { PHONE } from "./tour.js";

const button = (page, name) => page.getByRole("button", { name, exact: true });

const OVERVIEW = { name: "overview", address: "#/", shows: "Cause and next step" };
const PROBLEM = {
  name: "problem",
  address: ({ problem }) => `#/problems?${new URLSearchParams({ id: problem.id })}`,
  shows: "Open the runbook",
};
const OPEN_INCIDENT = {
  name: "open-incident",
  address: ({ incident }) => `#/incidents/${incident.id}`,
  shows: "Copy as Markdown",
};

const PHONE_MENU = {
  name: "menu",
  address: "#/services",
  viewports: [PHONE],
  async enter(page) {
    await page.setViewportSize(PHONE);
    await button(page, "Menu").click();
    await page.getByRole("navigation").waitFor();
  },
};

const DRAIN_DIALOG = {
  name: "drain-dialog",
  address: "#/",
  shows: "Preview. Nothing has changed yet.",
  async enter(page) {
    await button(page, "Drain one/a").click();
    await page.getByLabel("Reason").fill("maintenance");
    await page.keyboard.press("Enter");
  },
  leave: (page) => button(page, "Cancel").click(),
};

const SIGN_IN = {
  name: "sign-in",
  address: "#/runbooks",
  shows: "Access token",
  enter: (page) => button(page, "Sign out").click(),
  leave: (page) => page.goto(`${server}/console/#token=${token("admin")}`),
};

const LOST_CLOUD = {
  survivor: "server-2",
  impact: /requests to shop fail|No service is seen failing/,
  cause: /The provider one has an outage/,
  nextStep: /Follow the provider's status page/,
  during: [
    OVERVIEW,
    PROBLEM,
    OPEN_INCIDENT,
    { name: "regions", address: "#/regions", shows: "two/b" },
    { name: "provider", address: "#/regions?name=one" },
    { name: "region", address: "#/regions?name=one/a" },
    { name: "endpoints", address: "#/endpoints", shows: "shop-a-0" },
    { name: "endpoint", address: "#/endpoints?name=shop-a-0" },
    { name: "probers", address: "#/probers", shows: "outside-2" },
    { name: "prober", address: "#/probers?name=two-1" },
    { name: "readiness", address: "#/readiness" },
    { name: "loss", address: "#/readiness?loss=two" },
  ],
  afterRepair: [
    { name: "incidents", address: "#/incidents", shows: "one is down" },
    { name: "edges", address: "#/edges", shows: "edge-1" },
    { name: "audit", address: "#/audit?show=events" },
  ],
  toursEndedIncident: true,
};

const BAD_RELEASE = {
  impact: /of the requests to shop fail/,
  cause: /The likely cause is a bad release/,
  nextStep: /Roll back the latest release of shop/,
  during: [
    OVERVIEW,
    { name: "problems", address: "#/problems", shows: "shop fails in every region" },
    { name: "services", address: "#/services", shows: "shop.test" },
    { name: "service", address: "#/services/shop", shows: "Planned shares" },
    { name: "runbook", address: ({ problem }) => `#/runbooks/${problem.runbook}` },
  ],
  afterRepair: [
    { name: "cost", address: "#/cost" },
    { name: "runbooks", address: "#/runbooks", shows: "Each page covers one alert or symptom" },
    PHONE_MENU,
    { name: "volumes", address: "#/volumes", mocks: VOLUMES, shows: "failing-over" },
    { name: "runs", address: "#/runs", mocks: RUNS, shows: "monthly-29979360" },
    { name: "residency", address: "#/residency", mocks: EVACUATIONS, shows: "Attested by anna" },
    { name: "cells", address: "#/cells", mocks: CELLS, shows: "All cells" },
    { name: "dns", address: "#/edges", mocks: DNS, shows: DNS_NAME.name },
    { name: "dns-name", address: `#/edges?name=${DNS_NAME.name}`, mocks: DNS, shows: "Why it answers so" },
    { name: "edge", address: "#/edges?name=edge-de", mocks: DNS, shows: "What the probers see" },
  ],
};

const newestRollout = async ({ read }) => `#/rollouts/${(await read("config/rollouts")).rollouts.at(-1).id}`;
const firstApproval = async ({ read }) => `#/rollouts?approval=${(await read("approvals")).requests[0].id}`;
const newestDrill = async ({ read }) => `#/readiness?drill=${(await read("drills")).drills[0].id}`;

const DEAD_STORE_MEMBER = {
  impact: /This does not affect requests\. If one more member fails/,
  cause: /its own state in etcd\. The member m2 .*cannot be used/,
  nextStep: /Start the member m2 again/,
  during: [
    OVERVIEW,
    { name: "servers", address: "#/servers", shows: "m2" },
    { name: "store-member", address: "#/servers?name=m2" },
    { name: "what-if", address: "#/what-if?lose=two", shows: "Traffic that would move" },
    DRAIN_DIALOG,
  ],
  afterRepair: [
    { name: "rollouts", address: "#/rollouts", shows: "a customer in France" },
    { name: "rollout", address: newestRollout, shows: "What it changed" },
    { name: "approval", address: firstApproval, shows: "Why it needs a second admin" },
    { name: "drill", address: newestDrill, shows: "Evacuation of one" },
    { name: "access", address: "#/access", shows: "dashboard" },
    { name: "audit", address: "#/audit", shows: "require a second admin" },
    SIGN_IN,
  ],
};

const BLOCKED_FAILOVER = {
  impact: /Nothing can be written to database payroll/,
  cause: /none can be promoted: .*is missing the last/,
  nextStep: /Start the old primary \S+ again/,
  during: [
    OVERVIEW,
    PROBLEM,
    { name: "databases", address: "#/databases", shows: "payroll" },
    { name: "database", address: "#/databases?name=payroll", shows: "pg-b" },
  ],
  afterRepair: [],
};

const REFUSED_SCALE_UP = {
  impact: /No service is seen failing/,
  cause: /refuses to scale Deployment checkout\/api.*replica-cap.*at most 2 replicas/,
  nextStep: /Change the policy, quota or setting that the cause names/,
  during: [
    OVERVIEW,
    { name: "kubernetes", address: "#/kubernetes", shows: "checkout/eu" },
    { name: "cluster", address: "#/kubernetes?name=b" },
    { name: "workload", address: "#/kubernetes?name=checkout/eu" },
  ],
  afterRepair: [
    { name: "service", address: "#/services/checkout", shows: "Ready pods" },
    { name: "drains", address: "#/drains", shows: "checkout" },
    { name: "observed", address: "#/observed", shows: "The retained journal has no plan" },
  ],
};

export const PLANS = {
  "lost-cloud": LOST_CLOUD,
  "bad-release": BAD_RELEASE,
  "dead-store-member": DEAD_STORE_MEMBER,
  "blocked-failover": BLOCKED_FAILOVER,
  "refused-scale-up": REFUSED_SCALE_UP,
};
