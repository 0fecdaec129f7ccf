import type { Api } from "../api";
import { Messages, Remark } from "../facts";
import { useFleet } from "../fleet";
import { capital, command, counted, dateTime, duration, label, percent, size, upperBound } from "../format";
import { Meter } from "../shares";
import { Badge, Card, Empty, List, Loaded, Notice, Page, Prose, Table, Text, usePaged, type Column } from "../ui";

type Volume = Api["VolumeLine"];
type Migration = Api["MigrationLine"];

const STEPS = ["copying", "closing", "stopping", "fencing", "final_backup", "restoring", "starting", "routing"];

function stepsOf({ kind, attestation }: Migration, fencing: Volume["fencing"]) {
  const provesUnmount = fencing === "unmount" && attestation == null;
  const skipped: string[] = [];
  if (!provesUnmount) skipped.push("closing");
  if (kind === "failover") skipped.push("copying", "final_backup");
  if (kind === "failover" && !provesUnmount) skipped.push("stopping");
  return STEPS.filter((step) => !skipped.includes(step));
}

const CLAIM_COLUMNS: Column<Api["ClaimLine"]>[] = [
  ["Claim", (c) => <strong>{c.name}</strong>, "name"],
  ["Size", (c) => size(c.bytes), "number"],
  ["Storage class", (c) => c.storage_class || "–", "name"],
  ["Movable", (c) => (c.pinned ? `No: it ${c.pinned}` : "Yes"), "wide"],
];

const route = ({ kind, from, to, reason }: Migration) => `${kind} from ${from} to ${to} (${reason})`;

const olderBackup = (failed: string[] = []) =>
  failed.length ? ` It uses an older backup, because ${failed.join(" and ")} could not be restored.` : "";

function outcome({ kind, error, loss_ms, failed_backups, write_pause_ms, copy_ms }: Migration) {
  if (error != null) return `It was abandoned: ${error}`;
  if (loss_ms != null) return `At most ${upperBound(loss_ms)} of writes was lost.${olderBackup(failed_backups)}`;
  if (kind === "failover") return "The loss is unknown, because the servers' clock was set back.";
  if (write_pause_ms == null)
    return "The length of the write pause is unknown, because the servers' clock was set back.";
  return `Writes paused for about ${duration(write_pause_ms)}, of which the final backup and the restore took ${duration(copy_ms)}.`;
}

function Running({ migration, volume: { phase, fencing } }: { migration: Migration; volume: Volume }) {
  const { attestation, method, began_ms, write_pause_ms, loss_ms, progress, bytes_done, bytes_total } = migration;
  const steps = stepsOf(migration, fencing);
  const [current, fraction] = [steps.indexOf(phase), Math.min(1, bytes_done / bytes_total)];
  return (
    <div class="migration">
      <strong>{capital(route(migration))}</strong>
      <ol aria-label="Steps">
        {steps.map((step, index) => (
          <li aria-current={index === current ? "step" : undefined}>
            <Badge state={step} tone={index < current ? "good" : index === current ? "warn" : "plain"} />
          </li>
        ))}
      </ol>
      {bytes_total > 0 && <Meter fraction={fraction} text={`${percent(fraction * 10_000)} of ${size(bytes_total)}`} />}
      {progress && <Prose text={capital(progress)} />}
      <p class="muted">
        Began {dateTime(began_ms)}, with {method === "velero" ? "Velero" : label(method)}.
        {write_pause_ms != null && ` Writes have been paused for ${duration(write_pause_ms)}.`}
        {loss_ms != null && ` Up to ${upperBound(loss_ms)} of writes may be lost.`}
        {olderBackup(migration.failed_backups)}
        {attestation != null && ` An admin attests that ${migration.from} is fenced: ${attestation}`}
      </p>
    </div>
  );
}

function BackupAge({ volume: { recovery_point_age_ms: age, loss_max_ms: max } }: { volume: Volume }) {
  if (age == null) return <Badge state="no backup" tone="warn" />;
  if (age > max) return <Badge state={`${duration(age)}, too old`} tone="bad" />;
  return <Meter fraction={age / max} text={duration(age)} />;
}

function Workload({ volume: v }: { volume: Volume }) {
  const notes = [
    ...v.risks.map((risk) => <Remark kind="risk" tone="warn" text={capital(risk)} />),
    ...(v.last
      ? [
          <>
            Last {route(v.last)}, ended {dateTime(v.last.ended_ms ?? v.last.began_ms)}. {outcome(v.last)}
          </>,
        ]
      : []),
  ];
  const tools = (
    <>
      <span class="muted">
        {v.workload}
        {v.holder && ` · Epoch ${v.epoch}`}
      </span>
      <Badge
        state={v.blocked ? "blocked" : v.phase}
        tone={v.blocked ? "bad" : v.phase === "serving" ? "good" : "warn"}
      />
    </>
  );
  return (
    <Card title={v.name} tools={tools}>
      {v.blocked && (
        <Notice tone="bad" title="BLOCKED:">
          <Text text={v.blocked} />
        </Notice>
      )}
      <dl class="facts">
        <div>
          <dt>Holder</dt>
          <dd>{v.holder ? <strong>{v.holder}</strong> : "Unknown until all clusters have reported"}</dd>
        </div>
        <div>
          <dt>Backup age</dt>
          <dd>
            <BackupAge volume={v} />
          </dd>
        </div>
        <div>
          <dt>Loss allowed</dt>
          <dd>{upperBound(v.loss_max_ms)}</dd>
        </div>
        {v.fencing === "unmount" && (
          <div>
            <dt>Failover</dt>
            <dd>Only on an admin's attestation</dd>
          </div>
        )}
        <div>
          <dt>Bucket</dt>
          <dd>{v.bucket}</dd>
        </div>
      </dl>
      {v.migration && <Running migration={v.migration} volume={v} />}
      <List items={notes} size={10} />
      {v.claims.length > 0 && (
        <details>
          <summary>
            {counted(v.claims.length, "claim")}, {size(v.bytes)}
          </summary>
          <Table rows={v.claims} columns={CLAIM_COLUMNS} id={(claim) => claim.name} />
        </details>
      )}
    </Card>
  );
}

const urgency = (v: Volume) => (v.blocked ? 3 : v.migration ? 2 : v.risks.length ? 1 : 0);

function Details({ data: { volumes, pinned } }: { data: Api["Volumes"] }) {
  const [page, pager] = usePaged(
    volumes.toSorted((a, b) => urgency(b) - urgency(a)),
    10,
  );
  return (
    <>
      {!volumes.length && (
        <div class="card">
          <Empty title="No volumes are managed">
            Add <code>volumes</code> to a Placement to back up its claims and move them between clusters.
          </Empty>
        </div>
      )}
      {page.map((volume) => (
        <Workload key={volume.name} volume={volume} />
      ))}
      {pager}
      {pinned.length > 0 && (
        <Card title="Pinned workloads">
          <Messages texts={pinned} size={10} />
        </Card>
      )}
    </>
  );
}

export function Volumes() {
  return (
    <Page title="Volumes" command={command(["volumes"])}>
      <Loaded live={useFleet().volumes}>{(data) => <Details data={data} />}</Loaded>
    </Page>
  );
}
