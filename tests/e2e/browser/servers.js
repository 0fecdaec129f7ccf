// The servers of the test, apart from the identity provider: the application's page and its two backends.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { WebSocketServer } from "ws";

/** One certificate covers `localhost` and every host below `example.test`. */
export const keyPair = { cert: readFileSync(process.env.CERTIFICATE_FILE), key: readFileSync(process.env.KEY_FILE) };

/** Listens on a free loopback port, and returns it. */
export async function listen(server, address = "127.0.0.1") {
  await once(server.listen(0, address), "listening");
  return server.address().port;
}

/** Serves the same page for every host and path, and returns the port. */
export function startPage() {
  const script = readFileSync(new URL("page.js", import.meta.url), "utf8");
  const server = https.createServer(keyPair, (_request, response) => {
    response.setHeader("content-type", "text/html");
    response.end(`<!doctype html><title>Shop</title><script type="module">${script}</script>`);
  });
  return listen(server);
}

/** Answers each request and WebSocket message with `country`. Records every request but the health checks. */
export async function startBackend(country, address) {
  const received = [];
  const record = (request) => {
    const path = request.url.split("?")[0];
    if (path !== "/healthz") {
      received.push(`${request.method} ${path}`);
    }
  };
  const server = http.createServer((request, response) => {
    record(request);
    response.setHeader("x-country", country);
    request.resume().on("end", () => response.end());
  });
  new WebSocketServer({ server }).on("connection", (socket, request) => {
    record(request);
    socket.on("message", () => socket.send(country));
    // A proxy may reset the connection when the page closes. The page itself reports any earlier failure.
    socket.on("error", () => socket.terminate());
  });
  const port = await listen(server, address);
  return { address: `${address}:${port}`, received };
}
