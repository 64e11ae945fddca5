/**
 * Replaces the expensive parts of a real data directory, for tests that are not about them: the child process that
 * verifies it, the 80 MiB reserve file, and the record cache of its state.
 */
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Test } from 'tap';
import { DEFAULT_STATE_OPTIONS } from '@kvd/state';
import { asPromise, DiskAckFile, LevelStore, StoreError } from '@kvd/storage';
import { type StorePart, probeDisk, verifyLogPart } from '@kvd/log-directory';
import { overrideProperty, wrap } from '../../../verify/sim/src/bugs/patch.js';
import { FileDisk, levelDbOptions, openStateStore } from '../src/kv-file-disk.js';
import { verifyStatePart } from '../src/verify/verify-state.js';

/**
 * Until `t` ends, a state has a cache of 1 MiB. The index of the default cache takes 24 MiB, and allocating that for
 * one state after another keeps the garbage collector busy.
 */
export function useSmallCache(t: Test): void {
  t.teardown(overrideProperty(DEFAULT_STATE_OPTIONS, 'cacheBytes', () => 1024 * 1024));
}

/** Until `t` ends, the reserve is an empty file. */
export function useEmptyReserve(t: Test): void {
  t.teardown(
    wrap(FileDisk.prototype, 'setReserve', (_original, disk) => (held) => {
      const path = join(disk.name, 'reserve');
      if (held) writeFileSync(path, '');
      else rmSync(path, { force: true });
    }),
  );
}

/**
 * Until `t` ends, opening a directory verifies every record in this process. LevelDB's own files must be intact,
 * because it may crash the process otherwise.
 */
export function verifyInProcess(t: Test): void {
  t.teardown(
    wrap(FileDisk.prototype, 'verify', (_original, disk) => async (parts) => {
      const damageOf = (part: StorePart, verify: (disk: FileDisk) => Promise<void>) =>
        parts.includes(part) ? verify(disk).then(() => null, damageReason) : null;
      const logDamage = await damageOf('log', verifyLog);
      const stateDamage = logDamage === null ? await damageOf('state', verifyState) : null;
      return { logDamage, stateDamage };
    }),
  );
  t.teardown(
    wrap(FileDisk.prototype, 'assertResponsive', (_original, disk) => async () => probeDisk(disk.name, true)),
  );
}

async function verifyLog(disk: FileDisk): Promise<void> {
  const store = await LevelStore.open(join(disk.name, 'log'), levelDbOptions('log'));
  const ackFile = new DiskAckFile(join(disk.name, 'acknowledged'));
  try {
    await asPromise<void>((done) => verifyLogPart(store, ackFile, disk.walFile(), done));
  } finally {
    ackFile.close();
    await asPromise<void>((done) => store.close(done));
  }
}

async function verifyState(disk: FileDisk): Promise<void> {
  const store = await openStateStore(disk.name, { createIfMissing: false, mayCreate: false });
  try {
    await asPromise<void>((done) => verifyStatePart(store, true, done));
  } finally {
    await asPromise<void>((done) => store.close(done));
  }
}

function damageReason(error: unknown): string {
  if (error instanceof StoreError && error.kind === 'damaged') return error.message;
  throw error;
}
