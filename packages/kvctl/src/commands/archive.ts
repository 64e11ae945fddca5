/** `kvctl archive`: continuous archiving of a cluster, and point-in-time recovery into a new cluster. */
import type { ArchiveReport } from '@kvd/recovery';
import { parseMetricsAddress, serveMetrics } from '../archive/metrics-port.js';
import { withStore } from '../backup/with-recovery.js';
import { printRestored } from '../backup/print-restored.js';
import { CONNECTS } from '../cli/define/globals.js';
import { at, number, read, scratch, parseSpanMs, text } from '../cli/option-kinds.js';
import { NEW_CLUSTER } from '../cli/peers.js';
import { command, type CommandRows } from '../cli/command-table.js';
import type { Context } from '../context.js';
import { EXIT, type ExitCode, usage } from '../errors.js';
import { pointInTimeText, timeOf } from '../io/entries.js';
import { stopwatch, withProgress } from '../io/progress.js';
import { requireReplicaPlatform } from '../platform.js';
import { Stop } from '../stop.js';

const directory = text('the archive directory');

function ageOf(given: string): number {
  if (parseSpanMs(given) > 0 && !given.endsWith('s')) return parseSpanMs(given);
  throw usage(`--keep: expected a duration such as 30d, 12h or 90m, got '${given}'`);
}

export const ARCHIVE: CommandRows = {
  'archive run <directory>': command({
    about: 'archive the cluster continuously until stopped',
    uses: CONNECTS,
    has: {
      directory,
      keep: read('retention period, such as 30d, 12h or 90m [forever]', ageOf),
      metrics: read('serve Prometheus metrics on this loopback PORT, or on HOST:PORT', parseMetricsAddress),
    },
    run: (context, { directory: where, keep = Number.POSITIVE_INFINITY, metrics }) =>
      withStore(async (store) => {
        const { endpoints, timeoutMs, tls, out } = context;
        const { ArchiveFollower: Follower } = await import('../archive/follower.js');
        const folder = new store.ArchiveDirectory(where);
        await folder.clusterId();
        await folder.create();
        const unlock = await store.lockArchive(where);
        const stop = new Stop(context.stop);
        let closeMetrics: (() => void) | undefined;
        try {
          const follower = await Follower.open(store, folder, {
            endpoints,
            timeoutMs,
            tls,
            signal: stop.signal,
            keepMs: keep,
            tell: (event, fields, words) =>
              out.result({ time: timeOf(Date.now()), event, ...fields }, `kvctl: ${words}`),
          });
          closeMetrics = metrics && (await serveMetrics(metrics, () => follower.facts));
          await follower.run();
        } finally {
          stop.end();
          closeMetrics?.();
          await unlock();
        }
      }),
  }),

  'archive status <directory>': command({
    about: 'show the time ranges that can be restored',
    uses: [],
    has: { directory },
    run: (context, args) =>
      withStore(async (store) =>
        show(context, await store.readArchive(new store.ArchiveDirectory(args.directory))),
      ),
  }),

  'archive check <directory>': command({
    about: 'verify the archive; list damaged or missing files',
    uses: [],
    has: { directory },
    run: (context, args) =>
      withStore(async (store) => {
        const folder = new store.ArchiveDirectory(args.directory);
        return show(
          context,
          await withProgress('checking', 'files', (onProgress) => store.checkArchive(folder, onProgress)),
        );
      }),
  }),

  'archive restore <directory>': command({
    about: 'create a new cluster from a point in time',
    uses: [],
    has: {
      directory,
      at: at('restore to this time, such as 2026-01-31T12:00:00Z; local time without the Z [the latest]'),
      revision: number('restore to this revision'),
      ...NEW_CLUSTER,
      scratch,
    },
    run: (context, { at: atMs, revision, ...args }) =>
      withStore(async (store) => {
        requireReplicaPlatform();
        const took = stopwatch();
        const found = await withProgress('reading', 'keys', (onProgress) =>
          store.bringBack(args.directory, { atMs, revision }, { scratch: args.scratch, onProgress }),
        );
        try {
          const { clusterId, state, comparedThrough, changedMs } = found;
          const { appliedThrough: slot, revision: was } = state;
          const cluster = await store.seedFromRestoredState(found, args.data, args.peers, args.revisionStep);
          const [ms, time] = took();
          const archive = { clusterId, slot, revision: was, changed: timeOf(changedMs), comparedThrough };
          const compared =
            comparedThrough >= slot
              ? "verified against the replicas' state"
              : `verified against the replicas' state up to slot ${comparedThrough} of ${slot}`;
          await printRestored(context, cluster, { archive, ms }, [
            `restored ${cluster.keys} keys as of ${pointInTimeText(was, changedMs, atMs)}`,
            `${compared}, in ${time}`,
            `new cluster ${cluster.clusterId}, revision ${cluster.revision}`,
          ]);
        } finally {
          await found.close();
        }
      }),
  }),
};

/** Exits with 1 when something is damaged or missing. */
async function show(
  { out }: Context,
  { clusterId, stretches, parts, bytes, damages }: ArchiveReport,
): Promise<ExitCode> {
  const last = stretches.at(-1);
  const fields = {
    clusterId,
    from: timeOf(stretches[0]?.bases[0]?.wallMs),
    to: timeOf(last?.completeMs),
    revision: last?.revision ?? null,
    behindMs: last === undefined ? null : Math.max(0, Date.now() - last.completeMs),
    bytes,
  };
  const gaps = stretches
    // The log after the last gap is unusable until there is a base snapshot.
    .filter((stretch) => stretch !== last || parts.some(({ first }) => first > stretch.lastSlot + 1))
    .map((before, i) => {
      const base = stretches[i + 1]?.bases[0];
      return {
        from: timeOf(before.completeMs),
        to: timeOf(base?.wallMs),
        afterRevision: before.revision,
        beforeRevision: base?.revision ?? null,
      };
    });
  const lines = [
    (await import('../io/fitted-table.js')).fieldsTable(fields),
    ...(last === undefined ? ['nothing can be restored until archive run has taken a base snapshot'] : []),
    ...gaps.map(({ from, to, afterRevision, beforeRevision }) =>
      beforeRevision === null
        ? `GAP: nothing after ${from} can be restored (after revision ${afterRevision}) until archive run has taken a new base snapshot`
        : `GAP: nothing between ${from} and ${to} can be restored (after revision ${afterRevision}, before ${beforeRevision})`,
    ),
    ...damages.map(({ name, reason }) => `DAMAGED: ${name}: ${reason.replace(`${name}: `, '')}`),
  ];
  await out.result({ ...fields, gaps, damages }, lines.join('\n'));
  return damages.length === 0 && last !== undefined && gaps.length === 0 ? EXIT.done : EXIT.negative;
}
