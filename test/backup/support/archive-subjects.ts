/** A running cluster of each service with an archive of it, and an archiver in this process, whose maintenance is not once a minute. */
import { cpSync, mkdtempSync, readdirSync, statSync } from 'node:fs';
import path from 'node:path';
import { ArchiveDirectory, Archiver, baseName, lockArchive } from '@kvd/archive';
import { openLog, replayLog } from '@kvd/log-library';
import { ARCHIVED_LOG } from '@kvd/log-library/archive';
import { openArchivedStore, restoreFromArchive, STORE_BACKUPS, unpurgedErasures } from '@kvd/recovery';
import type { Test } from 'tap';
import { createReplicaClient } from '../../../packages/tools/kvctl/src/archive/replica-client.js';
import { Digest, emptyDirectory } from '../../log/support/closed-logs.js';
import { freeAddress, PATIENT } from '../../log/support/counters.js';
import { startCluster } from '../../support/cluster.js';
import { until } from '../../support/kvd-process.js';

export interface Subject {
  readonly address: string;
  /** A directory for the test's files. */
  readonly top: string;
  /** Makes a change, and returns its revision or index. */
  write(): Promise<number>;
  /** Replays an archive to this revision or to its end, and returns the revision. Throws if the state is not the cluster's. */
  replay(archive: string, revision?: number): Promise<number>;
}

export async function logSubject(t: Test, options: object = { retainBytes: 2 ** 20 }): Promise<Subject> {
  const top = emptyDirectory(t);
  const address = await freeAddress();
  const machine = new Digest();
  const log = await openLog({
    data: path.join(top, 'data'),
    listen: address,
    admin: true,
    machine,
    ...options,
  });
  t.teardown(() => log.close());
  return {
    address,
    top,
    write: () => log.submit('command', PATIENT),
    replay: async (archive, toIndex) => {
      const replayed = new Digest();
      const { index } = await replayLog({
        archive,
        machine: replayed,
        ...(toIndex !== undefined && { toIndex }),
      });
      if (index > 0 && replayed.state.digest !== machine.digests.get(index))
        throw new Error('the state differs');
      return index;
    },
  };
}

export async function storeSubject(t: Test): Promise<Subject & { erase(): Promise<void> }> {
  const top = emptyDirectory(t);
  const cluster = await startCluster({ replicas: 1 });
  t.teardown(() => cluster.close());
  const kv = await cluster.connect();
  t.teardown(() => kv.close());
  await kv.put('secret', 'value');
  return {
    address: cluster.address(1),
    top,
    write: async () => (await kv.put('key', 'value')).revision,
    erase: async () => {
      await kv.erase({ key: 'secret' });
    },
    // The restore compares its state with the replicas' hashes.
    replay: async (archive, revision) => {
      const restored = await restoreFromArchive(archive, { revision }, { scratch: top });
      const { revision: reached, appliedThrough } = restored.state;
      await restored.close();
      const { erasures } = await unpurgedErasures(archive, appliedThrough, { scratch: top });
      // Only a point before the purge has a placeholder for the erased key.
      if (restored.isRedacted && erasures.length === 0)
        throw new Error('the restore does not know of the erasure');
      return reached;
    },
  };
}

export interface RunningArchiver {
  readonly archiver: Archiver;
  readonly events: readonly string[];
  until(condition: () => boolean | Promise<boolean>, what: string): Promise<void>;
  stop(): Promise<void>;
}

/** Resolves once it follows the replica. */
export async function startArchiver(
  t: Test,
  { address }: Subject,
  archive: string,
  maintenanceIntervalMs = 0,
): Promise<RunningArchiver> {
  const directory = new ArchiveDirectory(archive);
  await directory.create();
  const unlock = await lockArchive(archive);
  const controller = new AbortController();
  const events: string[] = [];
  const messages: string[] = [];
  const report = async (event: string, _: unknown, message: string): Promise<void> => {
    events.push(event);
    messages.push(message);
  };
  const options = { signal: controller.signal, report, keepMs: Number.POSITIVE_INFINITY };
  const archiver = await Archiver.open(directory, {
    ...options,
    client: createReplicaClient({ timeoutMs: 60_000, tls: null }),
    endpoints: [address],
    maintenanceIntervalMs,
    openService: async (service) =>
      service === 'kvd/log' ? ARCHIVED_LOG : openArchivedStore(directory, { ...options, purgeWithinMs: 0 }),
  });
  const ended = archiver.run().finally(unlock);
  const stop = (): Promise<void> => {
    controller.abort();
    return ended;
  };
  t.teardown(stop);
  const waitFor: RunningArchiver['until'] = (condition, what) =>
    until(condition, what, () => messages.join('\n'));
  await waitFor(() => events.includes('following'), 'the stream');
  return { archiver, events, until: waitFor, stop };
}

/** Archives a few changes, each in a segment of its own. Returns the last revision. */
export async function archiveChanges(
  subject: Subject,
  running: RunningArchiver,
  count: number,
): Promise<number> {
  let revision = 0;
  await running.until(() => running.archiver.metrics.baseMs > 0, 'a base backup');
  for (let i = 0; i < count; i += 1) {
    revision = await subject.write();
    await running.until(() => running.archiver.metrics.revision === revision, 'the segment');
  }
  return revision;
}

/** Adds a base backup of the present state, as the archiver does after a quarter of the retention period. */
export async function addBase({ address }: Subject, archive: string): Promise<string> {
  const directory = new ArchiveDirectory(archive);
  const bytes = Buffer.from(await (await fetch(`http://${address}/v1/snapshot`)).arrayBuffer());
  const format = (await directory.service()) === 'kvd' ? STORE_BACKUPS : ARCHIVED_LOG.backups;
  await directory.write('next', [bytes]);
  const name = baseName((await format.verify(directory.read('next'))).slot);
  await directory.remove(['next']);
  await directory.write(name, [bytes]);
  return name;
}

export function copyOf({ top }: Subject, archive: string): string {
  const copy = mkdtempSync(path.join(top, 'copy-'));
  cpSync(archive, copy, { recursive: true });
  return copy;
}

export function filesIn(archive: string): string[] {
  return readdirSync(archive, { recursive: true, encoding: 'utf8' })
    .filter((name) => statSync(path.join(archive, name)).isFile())
    .sort();
}
