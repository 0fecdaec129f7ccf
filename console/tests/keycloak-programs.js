// Runs the real Keycloak, and nginx with its default buffers.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import https from "node:https";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { keyPair } from "../../tests/e2e/browser/servers.js";
import { CLIENT_SECRET, TOKEN_SECONDS } from "./session-steps.js";

const { TOKEN_DIR, CERTIFICATE_FILE, KEY_FILE, KEYCLOAK_DIR, NGINX_PROGRAM } = process.env;
const PASSWORD = randomUUID();
const START_TIMEOUT_MS = 900_000;

const children = [];
export const stopAll = () => children.forEach((child) => child.kill());
process.on("exit", stopAll);

async function start(program, args, isReady) {
  const child = spawn(program, args, { stdio: ["ignore", process.stderr, process.stderr] });
  children.push(child);
  const deadline = Date.now() + START_TIMEOUT_MS;
  while (!(await isReady().catch(() => false))) {
    assert.ok(child.exitCode === null && Date.now() < deadline, `${program} did not start`);
    await sleep(500);
  }
}

/** `fetch` cannot be given a CA. */
async function call(url, options = {}, body = undefined) {
  const [response] = await once(https.request(url, { ca: keyPair.cert, ...options }).end(body), "response");
  const answer = await text(response);
  assert.ok(response.statusCode < 300, `${url}: ${response.statusCode} ${answer}`);
  return answer && JSON.parse(answer);
}

function user(name, realmRoles) {
  const profile = { firstName: name, lastName: "Test", email: `${name}@example.test`, emailVerified: true };
  const credentials = [{ type: "password", value: PASSWORD }];
  return { id: name, username: name, enabled: true, ...profile, credentials, realmRoles };
}

function realm(consoleUrl) {
  // A token that lists these does not fit into a header, at nginx or at Keycloak's own UserInfo.
  const many = Array.from({ length: 200 }, () => randomUUID());
  const rolesInUserInfo = {
    name: "roles",
    protocol: "openid-connect",
    protocolMapper: "oidc-usermodel-realm-role-mapper",
    config: { "claim.name": "realm_access.roles", multivalued: "true", "userinfo.token.claim": "true" },
  };
  const client = {
    clientId: "tidegate",
    secret: CLIENT_SECRET,
    // Keycloak's `RedirectUtils.java` lets a loopback address without a port match every port.
    redirectUris: [consoleUrl, "http://127.0.0.1/callback"],
    attributes: { "pkce.code.challenge.method": "S256", "access.token.lifespan": String(TOKEN_SECONDS) },
    protocolMappers: [rolesInUserInfo],
  };
  const manager = { ...user("manager", []), clientRoles: { "realm-management": ["manage-users"] } };
  return {
    realm: "staff",
    enabled: true,
    revokeRefreshToken: true,
    roles: { realm: ["sre", "sales", ...many].map((name) => ({ name })) },
    users: [user("anna", ["sre", ...many]), user("carl", ["sales"]), manager],
    clients: [client],
  };
}

async function enterAccount(page, account) {
  await page.locator("#username").fill(account);
  await page.locator("#password").fill(PASSWORD);
  await page.keyboard.press("Enter");
}

export async function startKeycloak(port, consoleUrl) {
  // Keycloak writes into its own directory.
  const home = join(TOKEN_DIR, "keycloak");
  cpSync(KEYCLOAK_DIR, home, { recursive: true });
  mkdirSync(join(home, "data/import"), { recursive: true });
  writeFileSync(join(home, "data/import/staff-realm.json"), JSON.stringify(realm(consoleUrl)));
  const origin = `https://localhost:${port}`;
  const issuer = `${origin}/realms/staff`;
  const args = [
    ...["start", "--import-realm", "--db=dev-file", "--cache=local"],
    ...[`--hostname=${origin}`, "--http-host=127.0.0.1", `--https-port=${port}`],
    ...[`--https-certificate-file=${CERTIFICATE_FILE}`, `--https-certificate-key-file=${KEY_FILE}`],
  ];
  const managerToken = async () => {
    const form = { grant_type: "password", client_id: "admin-cli", username: "manager", password: PASSWORD };
    const options = { method: "POST", headers: { "content-type": "application/x-www-form-urlencoded" } };
    const tokens = await call(`${issuer}/protocol/openid-connect/token`, options, String(new URLSearchParams(form)));
    return tokens.access_token;
  };
  await start(join(home, "bin/kc.sh"), args, () => call(`${issuer}/.well-known/openid-configuration`));
  // The first token is slow, and a server would not wait for it.
  await managerToken();

  const disable = async (account) => {
    const headers = { authorization: `Bearer ${await managerToken()}`, "content-type": "application/json" };
    await call(`${origin}/admin/realms/staff/users/${account}`, { method: "PUT", headers }, '{"enabled":false}');
  };
  return { issuer, enterAccount, disable };
}

/** Returns its origin. Apart from `proxy_pass`, the settings only keep nginx in one process and one directory. */
export async function startNginx(port, upstream) {
  const kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  // Started as root, nginx looks up its default group `nobody`, which Debian lacks. Other users ignore `user`.
  const configuration = `daemon off; master_process off; user root; pid nginx.pid; events {}
    http {
      access_log off;
      ${kinds.map((kind) => `${kind}_temp_path nginx-${kind};`).join(" ")}
      server { listen 127.0.0.1:${port}; location / { proxy_pass ${upstream}; } }
    }`;
  writeFileSync(join(TOKEN_DIR, "nginx.conf"), configuration);
  const origin = `http://127.0.0.1:${port}`;
  await start(NGINX_PROGRAM, ["-p", TOKEN_DIR, "-c", "nginx.conf", "-e", "stderr"], () => fetch(`${origin}/healthz`));
  return origin;
}
