// The DNS names that lead to an edge, and changes to their answers.
import type { Api } from "./api";
import { percent } from "./format";

/** The names that list a client group, each with the group's part in it. */
export function namesOf(dns: Api["Dns"], group: string) {
  return dns.names.flatMap(({ name, edges }) =>
    edges.filter((edge) => edge.group === group).map((edge) => ({ name, edge })),
  );
}

/** The names whose answers include a client group. */
export const answersOf = (dns: Api["Dns"], group: string) =>
  namesOf(dns, group).filter(({ edge }) => edge.share_bps > 0);

const answers = (shares: Api["GroupShare"][]) =>
  shares.map(({ group, share_bps }) => `${group} ${percent(share_bps)}`).join(", ") || "no answer";

export const describeChange = ({ name, before, after }: Api["NameChange"]) =>
  `${name}: from ${answers(before)} to ${answers(after)}`;
