/**
 * GET /v1/slots traces slots (log positions) through the replicas: what each slot contains, and when each replica
 * accepted it, made it durable, learned that it was chosen, and applied it (LIVE.md).
 *
 * The response has one JSON line per slot. One query parameter selects the slots: `last=N` (the newest N), `slot=N`,
 * `revision=N` (the slot that created the revision), `key=K` (the slot that last changed the key), or
 * `operation=SESSION.NUMBER` (the slot of the write with that client session and sequence number).
 */
import {
  bytesField,
  type JsonFields,
  KvdError,
  noteJson,
  parseOperationId,
  rangeOfKey,
} from '@kvd/store-protocol';
import type { ReplicaStatus } from '@kvd/store-service';
import { alignTimelines } from '../../../live/align-timelines.js';
import type { SlotTimesCollector, SlotTimesReport } from '../../../live/slot-times-collector.js';
import type { SlotReader } from '../../../live/slot-reader.js';
import type { SlotTimes } from '../../../live/slot-times.js';
import type { HttpCall } from '../../call.js';
import { sendJsonLines } from '../../json-lines.js';
import { badRequest, type Query } from '../../query.js';

const DEFAULT_SLOT_COUNT = 50;
/** The number of commands shown per slot when several slots are listed. */
const COMMANDS_SHOWN = 16;

interface SlotSources {
  readonly status: () => ReplicaStatus;
  /** The times that this replica has recorded for recent slots. */
  readonly times: SlotTimes;
  /** Fetches the recorded times from all replicas. */
  readonly collector: SlotTimesCollector;
  /** Reads the contents of slots from this replica's log. */
  readonly reader: SlotReader;
}

export class SlotRoutes {
  constructor(private readonly sources: SlotSources) {}

  async serve(call: HttpCall): Promise<void> {
    const { query } = call;
    if (query.names.length > 1) throw badRequest(`only one of ${query.names.join(', ')} can be given`);
    const lines = await this.#find(call, query);
    await sendJsonLines(call, null, () => [lines]);
  }

  /** Returns the lines of the slots that the query selects. */
  async #find(call: HttpCall, query: Query): Promise<readonly JsonFields[]> {
    const { times, status } = this.sources;
    const newestSlot = Math.max(times.newest, status().chosenThrough);

    const requestedSlot = query.integer('slot');
    if (requestedSlot !== undefined) return this.#describe(requestedSlot, requestedSlot);

    const operation = query.text('operation');
    if (operation !== undefined) return this.#findByOperation(operation, newestSlot);

    const key = query.bytes('key');
    const revision = key === undefined ? query.integer('revision') : await lastChangeRevision(call, key);
    if (revision !== undefined) return this.#findByRevision(call, revision, newestSlot);

    const slotCount = query.integer('last') ?? DEFAULT_SLOT_COUNT;
    return this.#describe(Math.max(1, newestSlot - slotCount + 1), newestSlot);
  }

  async #findByOperation(operation: string, newestSlot: number): Promise<readonly JsonFields[]> {
    if (parseOperationId(operation) === null)
      throw badRequest('operation must be the id of an operation, SESSION.NUMBER');
    const slot = await this.#searchLog(operation, newestSlot);
    if (slot === null)
      throw new KvdError(
        'KVD_NOT_FOUND',
        `operation ${operation} is not in the log, or was truncated from it`,
      );
    return this.#describe(slot, slot);
  }

  /**
   * Asks the replicas which slot created the revision. If none remembers, gets the operation id from the history and
   * searches the log for it. If that fails too, responds with what the history knows.
   */
  async #findByRevision(
    call: HttpCall,
    revision: number,
    newestSlot: number,
  ): Promise<readonly JsonFields[]> {
    const recordedSlot = await this.sources.collector.slotOf(revision);
    if (recordedSlot !== null) return this.#describe(recordedSlot, recordedSlot, revision);
    const historyEntry = await historyOf(call, revision);
    const slotInLog = await this.#searchLog(historyEntry.operation, newestSlot);
    return slotInLog === null ? [historyEntry.line] : this.#describe(slotInLog, slotInLog, revision);
  }

  /** Searches the whole log for the slot of an operation. Returns null if it is not there. */
  #searchLog(operation: string, newestSlot: number): Promise<number | null> {
    const { reader, status } = this.sources;
    // `cutThrough` is the last slot that was truncated from the log.
    const oldestSlot = status().cutThrough + 1;
    return reader.findSlotOf(operation, newestSlot, oldestSlot);
  }

  /**
   * Builds the lines of the slots from `from` to `through`, inclusive.
   * @param revision the revision that the client asked about, shown instead of the slot's last revision
   */
  async #describe(from: number, through: number, revision?: number): Promise<readonly JsonFields[]> {
    const { collector, reader, times } = this.sources;
    const slots = Array.from({ length: through - from + 1 }, (_, index) => from + index);
    const reports = await collector.timesOf(slots);
    const commandsMax = slots.length === 1 ? Number.POSITIVE_INFINITY : COMMANDS_SHOWN;
    const contents = await reader.read(from, through, commandsMax);
    const queries = slots.map((slot) => ({ slot, ballot: ballotOf(contents.get(slot)) }));
    // Each replica recorded its times by its own clock, so put them on one timeline.
    const aligned = await alignTimelines(queries, reports);
    return slots.map((slot, index) => ({
      ...(contents.get(slot) ?? { slot, ballot: null, value: null, commands: [], bytes: null }),
      revision: revision ?? times.revisionCreatedIn(slot),
      replicas: aligned.map((replica) => replicaTimesJson(replica, index)),
    }));
  }
}

function ballotOf(content: JsonFields | undefined): string | null {
  return typeof content?.ballot === 'string' ? content.ballot : null;
}

const NO_TIMES = {
  arrived: null,
  proposed: null,
  accepted: null,
  durable: null,
  chosen: null,
  applied: null,
};

/** One replica's times for a slot. `silent` means that the replica did not respond. */
function replicaTimesJson({ id, times }: SlotTimesReport, index: number): JsonFields {
  return times === null ? { id, ...NO_TIMES, silent: true } : { id, ...(times[index] ?? NO_TIMES) };
}

/**
 * Returns the revision that last modified or deleted a key.
 * @throws KvdError KVD_NOT_FOUND if the key neither exists nor appears in the history
 */
async function lastChangeRevision(call: HttpCall, key: Uint8Array): Promise<number> {
  if (key.length === 0) throw badRequest('the key is empty');
  const { entry } = await call.read('entry', { type: 'get', key, revision: 0 });
  if (entry !== null) return entry.modRevision;
  // The key does not exist, so look for its deletion: read the history backward from its end (revision 0).
  const before = { revision: 0, index: 0 };
  const page = await call.read('history', { type: 'history-back', ...rangeOfKey(key), before, limit: 1 });
  const [lastChange] = page.revisions;
  if (lastChange !== undefined) return lastChange.revision;
  throw new KvdError('KVD_NOT_FOUND', 'key not found, neither in the current state nor in the history');
}

/**
 * Builds a substitute line for a revision whose slot is unknown, from the history of the keys. Also returns the id of
 * the operation that created the revision, or '' if it had none.
 */
async function historyOf(
  call: HttpCall,
  revision: number,
): Promise<{ readonly line: JsonFields; readonly operation: string }> {
  // Empty bounds select all keys.
  const allKeys = { from: new Uint8Array(0), to: new Uint8Array(0) };
  const start = { revision, index: 0 };
  const page = await call.read('history', { type: 'history', ...allKeys, start, limit: 1 });
  const [historyEntry] = page.revisions;
  if (historyEntry?.revision !== revision)
    throw new KvdError('KVD_NOT_FOUND', `revision ${revision} is not in the history`);
  // A revision's `note` holds its time, author, reason and operation id.
  const { time, ...attribution } = noteJson(historyEntry.note);
  const commands = historyEntry.events.slice(0, COMMANDS_SHOWN).map((event) => {
    const key = event.type === 'put' ? event.entry.key : event.key;
    return { kind: event.type, ...bytesField('key', key), ...attribution };
  });
  const unknownFields = { slot: null, ballot: null, bytes: null, replicas: [] };
  const operation = typeof attribution.operation === 'string' ? attribution.operation : '';
  return { line: { ...unknownFields, value: 'batch', time, commands, revision }, operation };
}
