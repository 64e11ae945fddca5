/** Runs `kvctl archive run`: the archiver of @kvd/archive, with the service that it finds, its lock and its metrics. */
import { ArchiveDirectory, Archiver, lockArchive, type ReportArchiveEvent } from '@kvd/archive';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import { type ArchivedStore, openArchivedStore } from '@kvd/recovery';
import type { Context } from '../context.js';
import { checkTokenCanBeSent } from '../http.js';
import { timeOf } from '../io/entries.js';
import { StopHandler } from '../stop.js';
import { type HostPort, serveMetrics } from './metrics-port.js';
import { createReplicaClient } from './replica-client.js';

interface RunArgs {
  readonly path: string;
  readonly keepMs: number;
  readonly purgeWithinMs: number;
  readonly metrics: HostPort | undefined;
}

const NO_PURGES = { isPurgeOutstanding: false, purgeOverdueMs: 0, purgedThrough: 0 };

export async function runArchiver(
  context: Context,
  { path, keepMs, purgeWithinMs, metrics }: RunArgs,
): Promise<void> {
  const { endpoints, tls, out } = context;
  const directory = new ArchiveDirectory(path);
  // Throws if the directory is neither empty nor a valid archive.
  await directory.identity();
  await directory.create();
  const unlock = await lockArchive(path);
  // Its signal aborts when kvctl is interrupted, as by Ctrl-C.
  const stop = new StopHandler(context.stop);
  const { signal } = stop;
  const report: ReportArchiveEvent = (event, fields, message) =>
    out.result({ time: timeOf(Date.now()), event, ...fields }, `kvctl: ${message}`);
  let store: ArchivedStore | undefined;
  let closeMetrics: (() => void) | undefined;
  try {
    await checkTokenCanBeSent(endpoints, tls);
    const archiver = await Archiver.open(directory, {
      client: createReplicaClient(context),
      endpoints,
      signal,
      report,
      keepMs,
      openService: async (service) => {
        if (service === 'kvd/log') return ARCHIVED_LOG;
        store = await openArchivedStore(directory, { signal, report, keepMs, purgeWithinMs });
        return store;
      },
    });
    const readMetrics = () => ({ ...archiver.metrics, ...(store?.purges.metrics ?? NO_PURGES) });
    closeMetrics = metrics && (await serveMetrics(metrics, readMetrics));
    await archiver.run();
  } finally {
    stop.dispose();
    closeMetrics?.();
    await unlock();
  }
}
