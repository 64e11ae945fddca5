/**
 * For disaster recovery after quorum loss: verifies and reads the log of a surviving replica (a survivor). Unlike a
 * start, it never quarantines or formats anything.
 */
import { type Identity, ZERO_BALLOT } from '@kvd/paxos';
import type { DamagedSlot, InspectedLog, ScannedPage } from '@kvd/log-core';
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise, closeStore, type LoadedLog, loadFrom, loadLog, OrderedLogStore } from '@kvd/storage';
import type { DirectoryDisk } from './directory-disk.js';
import type { DirectoryIdentity } from './identity-file.js';
import { readMarkerFile } from './open-helpers.js';

export interface InspectedSurvivorLog extends InspectedLog {
  /** The last damaged slot of its history. A replay needs every slot, so `truncatedThrough` is at least this one. */
  readonly lastDamage?: DamagedSlot | undefined;
}

/** @throws DirectoryError locked; StoreError */
export async function inspectSurvivorLog(
  disk: DirectoryDisk,
  identityFile: DirectoryIdentity | null,
): Promise<InspectedSurvivorLog> {
  const fileIdentity =
    identityFile === null
      ? null
      : { replicaId: identityFile.replicaId, incarnation: identityFile.incarnation };
  const emptyLog = {
    identity: fileIdentity,
    promised: ZERO_BALLOT,
    chosenThrough: 0,
    truncatedThrough: 0,
    configurations: [],
    accepted: [],
  };
  const damage = await verifySurvivorLog(disk);
  if (damage !== null) return { ...emptyLog, logDamage: damage };
  const log = await openSurvivorLog(disk);
  let lastDamage: DamagedSlot | undefined;
  try {
    lastDamage = await lastDamageOf(log);
  } finally {
    await closeStore(log);
  }
  const truncatedThrough = Math.max(log.recovered.truncatedThrough, lastDamage?.slot ?? 0);
  const { identity, promised, chosenThrough, configurations, accepted } = log.recovered;
  const logDamage = mismatchOf(identityFile, identity);
  return {
    identity,
    logDamage,
    promised,
    chosenThrough,
    truncatedThrough,
    configurations,
    accepted,
    lastDamage,
  };
}

/** Returns why the log may have lost a vote, or null. @throws DirectoryError locked; StoreError */
export async function verifySurvivorLog(disk: DirectoryDisk): Promise<string | null> {
  if (disk.exists('formatting')) return 'the formatting of the directory was interrupted';
  if (!disk.exists('log')) return 'log/ is missing';
  // A replica that finds its log corrupt writes the reason to `log-condemned`.
  return readMarkerFile(disk, 'log-condemned') ?? (await disk.verify(['log'])).logDamage;
}

/** Null unless the identity file is that of another log. */
export function mismatchOf(identityFile: Identity | null, logIdentity: Identity): string | null {
  const isForeign = identityFile !== null && identityFile.incarnation !== logIdentity.incarnation;
  return isForeign ? 'log/ and identity.json were not formatted together' : null;
}

async function lastDamageOf(log: OrderedLogStore): Promise<DamagedSlot | undefined> {
  const { truncatedThrough, historyThrough } = log.wal.database.head;
  let last: DamagedSlot | undefined;
  for (let slot = truncatedThrough + 1; slot <= historyThrough;) {
    const page = await asPromise<ScannedPage>((done) => log.scan(slot, historyThrough, PAGE_BYTES_MAX, done));
    last = page.damaged.at(-1) ?? last;
    slot = page.throughSlot + 1;
  }
  return last;
}

/** Opens the log for reading. It must have been verified, which also replayed its WAL into its database. */
export async function openSurvivorLog(disk: DirectoryDisk): Promise<OrderedLogStore> {
  const store = await disk.openLog(false);
  const walFiles = disk.walFiles();
  const loaded = await loadFrom<LoadedLog>(store, (_store, done) => loadLog(store, walFiles, done));
  // `verify` is called only after a failed write. This log is only read, so a stub is enough.
  return new OrderedLogStore(
    { store, walFiles, ackFile: disk.openAckFile(), verify: (done) => done(null, undefined) },
    loaded,
  );
}
