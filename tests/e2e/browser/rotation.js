// A page on another origin uses an API through both proxies, while its identity provider replaces the signing key.
// tests/e2e/dataplane/browser.rs starts this script, and starts the fleet when the script asks for it.
import assert from "node:assert/strict";
import { X509Certificate, createHash } from "node:crypto";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";
import { generateKey, keyIdOf, signAgain, startProvider } from "./provider.js";
import { keyPair, startBackend, startPage } from "./servers.js";

const TIMEOUT_MS = 60_000;
const ROUNDS_PER_STEP = 10;

/** Returns the proxies, each with its `name`, `ip` and `port`. */
async function requestFleet(settings) {
  console.log(`fleet: ${JSON.stringify(settings)}`);
  const [line] = await once(createInterface({ input: process.stdin }), "line");
  return JSON.parse(line);
}

/** The browser trusts the test's certificate, and can resolve only the test's names. */
function launchBrowser(proxyIp) {
  const publicKey = new X509Certificate(keyPair.cert).publicKey.export({ type: "spki", format: "der" });
  const names = [
    `MAP api.example.test ${proxyIp}`,
    "MAP *.example.test 127.0.0.1",
    "MAP localhost 127.0.0.1",
    "MAP * ~NOTFOUND",
  ];
  return chromium.launch({
    executablePath: process.env.CHROMIUM,
    args: [
      `--host-resolver-rules=${names.join(",")}`,
      `--ignore-certificate-errors-spki-list=${createHash("sha256").update(publicKey).digest("base64")}`,
      "--disable-gpu",
      "--disable-quic",
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-sync",
      "--no-proxy-server",
    ],
  });
}

/** Polls `read` until it returns `expected`. */
async function until(what, read, expected) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (let value = await read(); value !== expected; value = await read()) {
    assert.ok(Date.now() < deadline, `${what}: expected ${expected}, got ${value}`);
    await sleep(100);
  }
}

/** The page cannot tell why a call was blocked. Calls whose body it does not read end as aborted. */
function printFailure(request) {
  const { errorText } = request.failure();
  if (errorText !== "net::ERR_ABORTED") {
    console.log(`${request.url()}: ${errorText}`);
  }
}

/** Opens the application. Returns a function that calls one of its functions for a proxy. */
async function openApp(context, origin) {
  const page = await context.newPage();
  page.on("requestfailed", printFailure);
  await page.goto(origin);
  return (name, proxy, token) => {
    const host = `api.example.test:${proxy.port}`;
    return page.evaluate((call) => window.app[call.name](call.host, call.token), { name, host, token });
  };
}

/** Signs in on another tab, so that the application keeps running. Returns the access token. */
async function signIn(context, origin, issuer) {
  const page = await context.newPage();
  await page.goto(`${origin}/sign-in?${new URLSearchParams({ issuer })}`, { waitUntil: "commit" });
  await page.waitForURL(`${origin}/callback?*`);
  const token = await (await page.waitForFunction(() => window.issuedToken)).jsonValue();
  await page.close();
  return token;
}

/** Waits until each proxy has served some more rounds of load with `token`, and checks that none has failed. */
async function checkLoad(step, app, proxies, token) {
  for (const proxy of proxies) {
    const read = () => app("readLoad", proxy);
    await until(`${proxy.name}: the load uses the token`, async () => (await read()).token === token, true);
    const goal = (await read()).rounds + ROUNDS_PER_STEP;
    const isOver = (load) => load.rounds >= goal || load.failures.length > 0;
    await until(`${proxy.name}: the load continues`, async () => isOver(await read()), true);
    assert.deepEqual((await read()).failures, [], `${proxy.name}: ${step}`);
  }
  console.log(`passed: ${step}`);
}

const pagePort = await startPage();
const appOrigin = `https://app.example.test:${pagePort}`;
const oldKey = generateKey("old");
const newKey = generateKey("new");
const { issuer, useKeys } = await startProvider(appOrigin, oldKey);
const germany = await startBackend("DE", "127.0.71.1");
const belgium = await startBackend("BE", "127.0.0.1");
const proxies = await requestFleet({ issuer, origin: appOrigin, backends: [germany.address, belgium.address] });
const browser = await launchBrowser(proxies[0].ip);

try {
  const context = await browser.newContext();
  context.setDefaultTimeout(TIMEOUT_MS);
  const app = await openApp(context, appOrigin);
  const oldToken = await signIn(context, appOrigin, issuer);
  assert.equal(keyIdOf(oldToken), oldKey.id);
  const earlyToken = signAgain(oldToken, newKey);
  for (const proxy of proxies) {
    // This shows that a request would reach Belgium if it lost its token.
    await until(`${proxy.name}: a call without a token`, () => app("callAnonymously", proxy), "BE");
    await until(`${proxy.name}: a call with a token`, () => app("callWithHeader", proxy, oldToken), "DE");
    assert.equal(await app("callWithHeader", proxy, earlyToken), "401", `${proxy.name}: an unpublished key`);
    await app("startLoad", proxy);
  }
  await checkLoad("the provider has one key", app, proxies, oldToken);

  useKeys([oldKey, newKey]);
  for (const proxy of proxies) {
    await until(`${proxy.name}: the published key`, () => app("callWithHeader", proxy, earlyToken), "DE");
  }
  await checkLoad("the provider has published a new key", app, proxies, oldToken);

  useKeys([newKey, oldKey]);
  const newToken = await signIn(context, appOrigin, issuer);
  assert.equal(keyIdOf(newToken), newKey.id);
  await checkLoad("the provider uses the new key", app, proxies, newToken);

  useKeys([newKey]);
  for (const proxy of proxies) {
    await until(`${proxy.name}: the withdrawn key`, () => app("callWithHeader", proxy, oldToken), "401");
  }
  await checkLoad("the provider has withdrawn the old key", app, proxies, newToken);

  // This page is on the same site, so the browser sends the cookie for it too.
  const otherApp = await openApp(context, `https://other.example.test:${pagePort}`);
  for (const proxy of proxies) {
    await app("stopLoad", proxy);
    const { rounds, failures } = await app("readLoad", proxy);
    assert.deepEqual(failures, [], proxy.name);
    console.log(`${proxy.name} served ${rounds} rounds without a failure`);
    assert.equal(await otherApp("callWithHeader", proxy, newToken), "blocked", `${proxy.name}: another origin's call`);
    assert.equal(await otherApp("pingOnce", proxy), "closed", `${proxy.name}: another origin's WebSocket`);
  }
  assert.deepEqual(new Set(belgium.received), new Set(["GET /anonymous"]));
  assert.ok(!germany.received.includes("OPTIONS /orders"), "a preflight reached the backend");
} finally {
  await browser.close();
}
// The servers would keep the process running.
process.exit(0);
