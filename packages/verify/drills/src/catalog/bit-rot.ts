/** The drill in which old commands are damaged on every replica at once. Each keeps its vote, and copies them from a peer. */
import { randomUUID } from 'node:crypto';
import { closeSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import path from 'node:path';
import { request } from '../cluster/http.js';
import type { DrillDefinition } from '../drill.js';
import type { DrillContext } from '../drill-context.js';

/** A slot is history once a snapshot covers alpha further slots. The log records that in steps of 256. */
const SLOTS_UNTIL_HISTORY = 600;
const WRITES_PER_CHECK = 20;
const REQUEST_TIMEOUT_MS = 30_000;

export const BIT_ROT: DrillDefinition = {
  name: 'bit-rot',
  about:
    'a bit flips in a different old command on every replica, first while they run and then while all are down: each repairs its log from the others, and keeps its vote',
  replicasMin: 2,
  mayStall: true,
  prepare({ cluster }) {
    cluster.environment = () => ({ KVD_SCRUB_INTERVAL_MS: '1000', KVD_SNAPSHOT_SLOTS: '1000000' });
  },
  async injectFaults(context) {
    const { ids, cluster } = context;
    const whileUp = await writeMarkers(context);
    const whileDown = await writeMarkers(context);
    await writeSlots(context, SLOTS_UNTIL_HISTORY);
    // A backup waits until the replica's state on disk has all that was acknowledged.
    for (const id of ids)
      await request(cluster.address(id), { method: 'GET', path: '/v1/snapshot' }, REQUEST_TIMEOUT_MS);
    await writeSlots(context, SLOTS_UNTIL_HISTORY / 2);

    context.recordInjection('a bit flips in the log of every replica');
    flipBits(context, whileUp);
    await untilRepaired(context, whileUp);
    await context.kill(...ids);
    context.recordInjection('another bit flips in the log of every replica');
    flipBits(context, whileDown);
    await context.restartAndWait(...ids);
    await untilRepaired(context, whileDown);

    const reported = ids.filter((id) => cluster.log(id).includes('log-damaged'));
    context.check(
      'the damage was reported',
      reported.length === ids.length,
      `by replicas ${reported.join(', ')}`,
    );
    const quarantined = ids.filter((id) => cluster.log(id).includes('directory-set-aside'));
    context.check(
      'every replica kept its vote',
      quarantined.length === 0,
      quarantined.length === 0
        ? 'no directory was quarantined'
        : `replicas ${quarantined.join(', ')} lost theirs`,
    );
    await context.sleepUntilEnd();
  },
};

/** The put changes no key, because its condition is false. */
async function write(context: DrillContext, body: string): Promise<void> {
  const put = { method: 'PUT', path: '/v1/kv/never?if_revision=1', body };
  await request(context.cluster.address(context.pickOne()), put, REQUEST_TIMEOUT_MS);
}

/** The slots of the drill's clients count too. */
async function writeSlots(context: DrillContext, count: number): Promise<void> {
  const chosenThrough = async (): Promise<number> =>
    Math.max(0, ...(await context.cluster.states()).map((state) => state.chosenThrough));
  for (const last = (await chosenThrough()) + count; (await chosenThrough()) < last;)
    for (let written = 0; written < WRITES_PER_CHECK; written += 1) await write(context, 'x');
}

/** Returns a text for each replica, each of which is in a slot of its own. */
async function writeMarkers(context: DrillContext): Promise<ReadonlyMap<number, string>> {
  const markers = new Map<number, string>();
  for (const id of context.ids) {
    // The first write after a start is not in a segment.
    for (let text = ''; text === '' || find(context, id, text) === undefined; await context.sleep(100)) {
      text = randomUUID();
      markers.set(id, text);
      await write(context, text);
    }
  }
  return markers;
}

function flipBits(context: DrillContext, markers: ReadonlyMap<number, string>): void {
  for (const [id, text] of markers) {
    // A replica has the slot twice if it has accepted it again from a new leader.
    for (let found = find(context, id, text); found !== undefined; found = find(context, id, text)) {
      const fd = openSync(found.file, 'r+');
      writeSync(fd, Buffer.of(text.charCodeAt(0) ^ 1), 0, 1, found.offset);
      closeSync(fd);
    }
  }
}

async function untilRepaired(context: DrillContext, markers: ReadonlyMap<number, string>): Promise<void> {
  for (const [id, text] of markers)
    await context.until(
      `replica ${id} has the command again`,
      () => find(context, id, text, /\.(wal|log|ldb)$/) !== undefined,
    );
}

function find(
  { cluster }: DrillContext,
  id: number,
  text: string,
  names = /\.wal$/,
): { readonly file: string; readonly offset: number } | undefined {
  const directory = path.join(cluster.dataDir(id), 'log');
  for (const name of readdirSync(directory).filter((each) => names.test(each))) {
    const file = path.join(directory, name);
    const offset = readOrEmpty(file).indexOf(text);
    if (offset >= 0) return { file, offset };
  }
  return undefined;
}

/** The replica may have deleted the file meanwhile. */
function readOrEmpty(file: string): Buffer {
  try {
    return readFileSync(file);
  } catch {
    return Buffer.of();
  }
}
