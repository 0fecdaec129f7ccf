// Edges on the overview. The fleet of these tests has none, so the API's answer is replaced.
import assert from "node:assert/strict";
import { card, server } from "./browser.js";

const edge = (group, jurisdiction, health) => ({ group, jurisdiction, health, addresses: ["192.0.2.10"] });
const dns = {
  edges: [edge("edge-de", "DE", "down"), edge("edge-be", "BE", "healthy")],
  names: [
    {
      name: "eu.gslb.shop.test",
      edges: [
        { group: "edge-de", status: "down", share_bps: 0 },
        { group: "edge-be", status: "usable", share_bps: 10_000 },
      ],
    },
  ],
  servers: [{ name: "dns-aws", state: "disconnected" }],
};

export async function mapShowsEdgesAndTheNamesThatLeadToThem(page) {
  await page.route("**/v1/dns", (route) => route.fulfill({ json: dns }));
  await page.goto(`${server}/console/#/`);
  await page.reload();
  const germany = page.locator(".map-label", { hasText: "Germany" });
  await germany.locator(".bad", { hasText: "edge-de" }).getByText("down").waitFor();
  assert.equal(await germany.getByText("eu.gslb.shop.test").count(), 0);
  // Belgium has an edge but no region.
  await page.locator(".map-label", { hasText: "Belgium" }).getByText("eu.gslb.shop.test").waitFor();
  await card(page, "Edges").getByRole("button", { name: "Drain group:edge-be" }).waitFor();
  await card(page, "Edges").getByText("disconnected").waitFor();
  await page.unroute("**/v1/dns");
  await page.reload();
}
