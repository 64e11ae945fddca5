/** Calls every read method of a state, and passes each response through the codec as a replica would. */
import { createHash } from 'node:crypto';
import {
  CLIENT_FRAME_BYTES_MAX,
  decodeServerFrame,
  encodeResponse,
  encodeWatchMessage,
  type HistoryPage,
  jobJson,
  type JobsRequest,
  type JournalPage,
  type JournalsPage,
  KvdError,
  LISTED_STATES,
  INTERNAL_TOKEN,
  type Response,
  type ScanPage,
} from '@kvd/store-protocol';
import type { KvState } from '../../src/kv-state.js';
import { call, scanPage } from '../helpers.js';

const READ = { timeoutMs: 1_000, consistency: 'stale' } as const;
const EVERYTHING = { from: Buffer.of(), to: Buffer.of() };
const PAGES_MAX = 2_000;
const ignore = (): void => undefined;

/** @throws if a client could not receive the frame */
function receive(frame: Uint8Array): void {
  if (frame.length > CLIENT_FRAME_BYTES_MAX) throw new Error(`a frame of ${frame.length} bytes`);
  decodeServerFrame(frame, { onWelcome: ignore, onResponse: ignore, onWatchMessage: ignore });
}

/** @throws if a client could not receive the response */
export function deliver(response: Response): Uint8Array {
  const frame = encodeResponse(1, response);
  receive(frame);
  return frame;
}

/** Sends the events since the last call to a watcher of all keys. */
export function deliverEvents(state: KvState): void {
  for (const { revision, events } of state.takeRevisions())
    for (const event of events)
      receive(encodeWatchMessage(1, { type: 'events', previous: 0, revision, more: false, events: [event] }));
}

/** Reads pages until `read` returns no next position. */
async function eachPage<Position>(first: Position, read: (at: Position) => Promise<Position | null>) {
  let next: Position | null = first;
  for (let pages = 0; next !== null; pages += 1) {
    if (pages === PAGES_MAX) throw new Error('a listing does not end');
    next = await read(next);
  }
}

/**
 * Reads the entire state. Returns, for each reader, a digest of its responses about the current state, for comparing
 * replicas.
 * @throws if a reader fails with anything but a documented refusal, or a listing does not terminate
 */
export async function readEverything(state: KvState, wallMs: number): Promise<Record<string, string>> {
  const digests: Record<string, string> = {};
  const note = (response: Response): void => {
    const hash = createHash('sha1').update(digests[response.type] ?? '');
    digests[response.type] = hash.update(deliver(response)).digest('hex');
  };
  const keys: string[] = [];
  await eachPage<Uint8Array>(EVERYTHING.from, async (from) => {
    const page: ScanPage = await scanPage(state, { from });
    deliver(page);
    for (const { key } of page.entries) {
      note({ type: 'entry', entry: state.get(key), revision: 0 });
      keys.push(Buffer.from(key).toString());
    }
    return page.next;
  });
  await readPast(state);
  await readJournals(state, note);
  await readQueues(state, keys, note);
  const leases = state.leases({ type: 'leases', ...READ, lease: 0, after: 0 });
  note(leases);
  for (const { lease } of leases.leases) note(state.leases({ type: 'leases', ...READ, lease, after: 0 }));
  note({ type: 'auth', report: state.authReport(INTERNAL_TOKEN, wallMs, true) });
  return digests;
}

async function readPast(state: KvState): Promise<void> {
  const oldest = state.compactRevisionOf(EVERYTHING);
  deliver(await scanPage(state, { revision: Math.ceil((oldest + state.revision) / 2), reverse: true }));
  const start = { revision: 0, index: 0 };
  await eachPage(start, async (at) => {
    const query = { ...EVERYTHING, start: at, limit: 0, previous: true };
    const page = await call<HistoryPage>((done) => state.history(query, done));
    deliver(page);
    return page.next;
  });
  await eachPage(start, async (before) => {
    const page = await call<HistoryPage>((done) =>
      state.historyBack({ ...EVERYTHING, before, limit: 0 }, done),
    );
    deliver(page);
    return page.next;
  });
}

async function readJournals(state: KvState, note: (response: Response) => void): Promise<void> {
  const listed = await call<JournalsPage>((done) =>
    state.journals({ type: 'journals', ...READ, after: '' }, done),
  );
  note(listed);
  for (const journal of [...listed.journals.map(({ name }) => name), 'object/q'])
    await eachPage(0, async (from) => {
      try {
        const request = { type: 'journal', ...READ, journal, from, limit: 0 } as const;
        const page = await call<JournalPage>((done) => state.journal(request, done));
        deliver(page);
        return page.more ? (page.entries.at(-1)?.index ?? from) + 1 : null;
      } catch (error) {
        if (error instanceof KvdError && error.code === 'KVD_COMPACTED') return null;
        throw error;
      }
    });
}

async function readQueues(state: KvState, keys: readonly string[], note: (response: Response) => void) {
  const queues = new Set(keys.flatMap((key) => /^kvd\/queue\/([^/\p{Cc}]{1,85})\//u.exec(key)?.[1] ?? []));
  for (const queue of queues) {
    const read = (of: JobsRequest['of'], name: string): string | null => {
      const page = state.jobs({ type: 'jobs', ...READ, queue, of, name, after: 0, limit: 0 });
      if (page === null) return null;
      note(page);
      for (const job of page.jobs) JSON.parse(jobJson(job));
      return page.next;
    };
    for (const of of [...LISTED_STATES, 'done'] as const) await eachPage('', async (name) => read(of, name));
    for (const id of ['a', 'b', 'a b']) read('one', id);
    for (const worker of ['w', 'v']) read('worker', worker);
  }
}
