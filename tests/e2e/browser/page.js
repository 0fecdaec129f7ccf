// The application. It runs in the browser, and the test calls its functions through `window.app`.

const CLIENT = { client_id: "shop", redirect_uri: `${location.origin}/callback` };
const PAUSE_MS = 50;

const base64url = (bytes) =>
  btoa(String.fromCharCode(...bytes))
    .replace(/=/g, "")
    .replace(/\+/g, "-")
    .replace(/\//g, "_");
const currentToken = () => localStorage.getItem("token");

/** Starts the authorization code flow with PKCE. The provider sends the browser back to `/callback`. */
async function beginSignIn(issuer) {
  const provider = await (await fetch(`${issuer}/.well-known/openid-configuration`)).json();
  const verifier = base64url(crypto.getRandomValues(new Uint8Array(32)));
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
  sessionStorage.setItem("verifier", verifier);
  sessionStorage.setItem("tokenEndpoint", provider.token_endpoint);
  const query = new URLSearchParams({
    ...CLIENT,
    response_type: "code",
    scope: "openid orders",
    code_challenge: base64url(new Uint8Array(digest)),
    code_challenge_method: "S256",
  });
  location.assign(`${provider.authorization_endpoint}?${query}`);
}

/** Exchanges the code for a token, which it stores for all tabs and in a cookie for the whole site. */
async function finishSignIn(code) {
  const verifier = sessionStorage.getItem("verifier");
  const body = new URLSearchParams({ ...CLIENT, grant_type: "authorization_code", code, code_verifier: verifier });
  const response = await fetch(sessionStorage.getItem("tokenEndpoint"), { method: "POST", body });
  const token = (await response.json()).access_token;
  document.cookie = `session=${token}; Domain=example.test; Path=/; Secure; SameSite=Lax`;
  localStorage.setItem("token", token);
  window.issuedToken = token;
}

/** Returns the country that served the request, or else the status, or `blocked` if the browser hides the response. */
async function call(url, options) {
  try {
    const response = await fetch(url, { cache: "no-store", ...options });
    return response.ok ? response.headers.get("x-country") : String(response.status);
  } catch {
    return "blocked";
  }
}

/** The method and both headers each need a preflight. */
function callWithHeader(host, token) {
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  return call(`https://${host}/orders`, { method: "PUT", headers, body: "{}" });
}

function callWithCookie(host) {
  return call(`https://${host}/orders`, { credentials: "include" });
}

function callAnonymously(host) {
  return call(`https://${host}/anonymous`, { credentials: "omit" });
}

/** Sends a message, and returns the country that answers it, or `closed`. */
function ping(socket) {
  return new Promise((resolve) => {
    socket.onmessage = (message) => resolve(message.data);
    socket.onclose = () => resolve("closed");
    socket.onopen = () => socket.send("ping");
    if (socket.readyState === WebSocket.OPEN) {
      socket.send("ping");
    } else if (socket.readyState === WebSocket.CLOSED) {
      resolve("closed");
    }
  });
}

/** Opens a WebSocket for one message. Unless a token is given, the cookie is its only credential. */
async function pingOnce(host, token) {
  const query = token ? `?access_token=${token}` : "";
  const socket = new WebSocket(`wss://${host}/socket${query}`);
  const country = await ping(socket);
  socket.close();
  return country;
}

/** Uses one proxy in every way, round after round, and records each result that is not from Germany. */
class Load {
  rounds = 0;
  failures = [];
  /** The token of the last complete round. */
  token = null;
  #isStopped = false;
  #finished;

  constructor(host) {
    this.#finished = this.#run(host);
  }

  async #run(host) {
    const lasting = new WebSocket(`wss://${host}/socket`);
    while (!this.#isStopped) {
      const token = currentToken();
      const results = {
        "the WebSocket that stays open": await ping(lasting),
        "a call with the header": await callWithHeader(host, token),
        "a call with the cookie": await callWithCookie(host),
        "a new WebSocket with the cookie": await pingOnce(host),
        "a new WebSocket with the query parameter": await pingOnce(host, token),
      };
      for (const [what, result] of Object.entries(results)) {
        if (result !== "DE") {
          this.failures.push(`round ${this.rounds}, ${what}: ${result}`);
        }
      }
      this.rounds += 1;
      this.token = token;
      await new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
    }
    lasting.close();
  }

  stop() {
    this.#isStopped = true;
    return this.#finished;
  }
}

const loads = new Map();

window.app = {
  callWithHeader,
  callWithCookie,
  callAnonymously,
  pingOnce,
  startLoad: (host) => void loads.set(host, new Load(host)),
  readLoad: (host) => ({ ...loads.get(host) }),
  stopLoad: (host) => loads.get(host).stop(),
};

const parameters = new URLSearchParams(location.search);
if (location.pathname === "/sign-in") {
  await beginSignIn(parameters.get("issuer"));
} else if (location.pathname === "/callback") {
  await finishSignIn(parameters.get("code"));
}
