/** A data directory that has been used, and ways to damage it. */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Command } from '@kvd/store-protocol';
import type { OpenedDirectory } from '../src/kv-directory.js';
import { openDirectory } from '../src/kv-file-disk.js';
import {
  kvStateOf,
  BALLOT,
  call,
  entry,
  INITIAL_CLUSTER,
  flush,
  persist,
  put,
  run,
  scratch,
} from '../../state/test/helpers.js';
import t, { type Test } from 'tap';

export const REQUEST = { replicaId: 1, initialCluster: INITIAL_CLUSTER };
export const CLUSTER = 'cd'.repeat(16);

interface Used {
  readonly path: string;
  readonly incarnation: string;
}

let template: Used | null = null;

/**
 * A copy of a closed directory with 40 accepted slots, of which 30 are chosen and applied and the first 5 are
 * truncated.
 */
export async function used(owner: Test): Promise<Used> {
  if (template === null) {
    const path = mkdtempSync(join(tmpdir(), 'kvd-store-'));
    t.teardown(() => rmSync(path, { recursive: true, force: true }));
    const opened = await openDirectory(path, REQUEST);
    await fill(opened);
    await opened.close();
    template = { path, incarnation: opened.identity.incarnation };
  }
  const path = join(scratch(owner), 'data');
  cpSync(template.path, path, { recursive: true });
  return { path, incarnation: template.incarnation };
}

async function fill({ log, state }: OpenedDirectory): Promise<void> {
  for (let slot = 1; slot <= 40; slot += 1) {
    const accepted = [entry(slot, `value ${slot} ${'x'.repeat(200)}`)];
    const chosenThrough = Math.min(slot - 1, 30);
    await call<number>((done) => log.write(persist(accepted, { promised: BALLOT, chosenThrough }), done));
    if (slot <= 30) await run(kvStateOf(state), [...smallPuts(slot), put(`key ${slot}`, valueOf(slot))]);
    if (slot % 3 === 0) await flush(kvStateOf(state));
  }
  await call<number>((done) => log.write(persist([], { truncatedThrough: 5 }), done));
}

export const SMALL_PUTS = 6;

/**
 * Puts of small values, which are stored inline in their records. Together they fill more than one block of LevelDB's
 * log file.
 */
function smallPuts(slot: number): Command[] {
  return Array.from({ length: SMALL_PUTS }, (_, i) => put(`key ${slot}`, `${i} ${'v'.repeat(400)}`));
}

/** A value large enough to be stored out of line. Together these also fill more than one block. */
export function valueOf(slot: number): string {
  return `${slot} ${'v'.repeat(4000)}`;
}
