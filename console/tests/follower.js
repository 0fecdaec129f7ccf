// The console on a server that is not the leader.
import assert from "node:assert/strict";
import { api, run, server, token } from "./browser.js";

await run(async function followerLinksToTheLeader(page) {
  const leader = (await (await api("status")).json()).driver;
  await page.goto(`${server}/console/#token=${token("operator")}`);
  await page.getByText(`This server is a follower, and ${leader.name} is the leader.`).waitFor();
  await page.getByRole("button", { name: "Drain one/a" }).click();
  await page.getByLabel("Reason").fill("maintenance");
  await page.keyboard.press("Enter");
  const link = page.getByRole("dialog").getByRole("alert").getByRole("link");
  assert.equal(await link.getAttribute("href"), `${leader.api}/console/#/`);
});
