/**
 * GET /v1/log?from=SLOT sends what was chosen, from this slot on and without an end, as archives keep it (log-format.ts).
 * Without `from` it begins with what comes next. For a `reader` with a name the log is kept while it is away.
 *
 * Rule: only slots are sent that this log knows to be chosen, and whose effects are in the state on disk. (S4)
 * Why safe: above that, the log may hold values that were accepted and never chosen. And at the last slot of the state
 *   on disk its hash is known, so whoever replays the log can compare.
 *
 * Once a second the leader is asked how far the log is chosen. When that has been sent, the client is told that nothing is
 * missing until then. So it notices a replica that is cut off.
 */
import type { ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Slot } from '@kvd/paxos';
import { KvdError, type Refusal, type Request, type Response, type TokenId } from '@kvd/protocol';
import { encodeLogItem, type KvState, LOG_MAGIC } from '@kvd/store';
import { type KeptLog, originOf, type OwnLog } from '../archive/kept-log.js';
import { type LogReaders, ReaderPlace } from '../archive/log-readers.js';
import { readLog } from '../basics.js';
import { every, systemClock } from '../clock.js';
import { ONLY_LOOK } from './member-routes.js';
import { type Call, mustBe } from './call.js';
import { drained, writePiece } from './json-lines.js';
import { COMMON_HEADERS } from './respond.js';
import { mustHave, NEXT_TO_NOTHING } from './snapshot-routes.js';
import { turnOfLongAnswers } from './turns.js';

/** Each reader costs this process a part of its time, and its disk some reads. */
const READERS_MAX = 4;
const PAGE_BYTES = 256 * 1024;
/** The state is flushed every 100 ms. */
const POLL_MS = 50;
const ASK_MS = 1_000;
const ASK_TIMEOUT_MS = 5_000;

interface LogPorts extends OwnLog {
  /** Null when this replica keeps no state. */
  readonly state: Pick<KvState, 'durable'> | null;

  /** Chosen slots that were cut from the log and are kept for archives. */
  readonly kept: Pick<KeptLog, 'has' | 'read'>;
  readonly readers: Pick<LogReaders, 'isAt' | 'placeOf'>;

  /** Sends a request of this process itself. */
  readonly ask: (request: Request) => Promise<Response>;
  /** Why the token may not read the log any more; null: it may. */
  readonly refusalOf: (token: TokenId) => Refusal | null;
}

export class LogStreams {
  #open = 0;

  constructor(private readonly ports: LogPorts) {}

  /** Sends the log until the client leaves. @throws KvdError before anything was sent */
  async serve(call: Call): Promise<void> {
    const { response, token } = call;
    const query = call.query('from', 'reader');
    const from = query.wholeNumber('from');
    const reader = query.name('reader');
    const { ask, held, kept, readers } = this.ports;
    const state = mustHave(this.ports.state);
    if (this.#open >= READERS_MAX)
      throw new KvdError('KVD_OVERLOADED', `more than ${READERS_MAX} read the log of this replica`);
    // Refused while the state may be wrong, as every read is.
    mustBe(await ask({ ...NEXT_TO_NOTHING, timeoutMs: ASK_TIMEOUT_MS }), 'page');
    const firstSlot = from ?? state.durable.slot + 1;
    const { cutThrough } = held();
    if (firstSlot <= cutThrough && !kept.has(firstSlot))
      throw new KvdError('KVD_COMPACTED', `the log of this replica begins with slot ${cutThrough + 1}`);
    // What it got on its last connection may not be on its disk yet.
    const savedFrom = from === undefined || reader === undefined ? firstSlot : readers.placeOf(reader);
    const place = new ReaderPlace(Math.min(firstSlot, savedFrom), performance.now());
    const note = (): void => {
      if (reader !== undefined) readers.isAt(reader, place.saved);
    };
    response.writeHead(200, { ...COMMON_HEADERS, 'Content-Type': 'application/octet-stream' });
    response.write(LOG_MAGIC);
    this.#open += 1;
    try {
      await new LogStream(response, this.ports, state, firstSlot, token, place, note).run();
    } finally {
      this.#open -= 1;
      note();
    }
  }
}

class LogStream {
  /**
   * The last slot that the leader called chosen, and when. Null: the client was told already, or nobody has
   * answered.
   */
  #chosen: { readonly slot: Slot; readonly atMs: number } | null = null;
  /** The last slot after which the client was told the hash of the state. */
  #told: Slot = 0;
  /** Does the client know that what comes next is from the log of this replica? */
  #isIntroduced = false;

  constructor(
    private readonly response: ServerResponse,
    private readonly ports: LogPorts,
    private readonly state: Pick<KvState, 'durable'>,
    /** The slot to be sent next. */
    private next: Slot,
    private readonly token: TokenId,
    private readonly place: ReaderPlace,
    /** Notes the place. */
    private readonly note: () => void,
  ) {}

  async run(): Promise<void> {
    const { response } = this;
    const timers = [every(systemClock, ASK_MS, this.note), every(systemClock, ASK_MS, () => this.#ask())];
    try {
      this.note();
      void this.#ask();
      while (!response.destroyed && (await this.#sendMore()));
    } finally {
      for (const timer of timers) timer.cancel();
      // Ends the connection: a client that wants to go on asks again, and is told why it gets nothing.
      response.destroy();
    }
  }

  /** Returns false when the log does not go on here. */
  async #sendMore(): Promise<boolean> {
    const { response, ports } = this;
    const { slot, revision, stateHash } = this.state.durable;
    const { cutThrough, chosenThrough } = ports.held();
    this.place.onTaken(this.next, performance.now());
    if (this.next <= cutThrough) return this.#sendKept();
    if (!this.#isIntroduced) response.write(originOf(ports, this.next));
    this.#isIntroduced = true;
    const through = Math.min(slot, chosenThrough);
    const isMore = this.next <= through;
    if (isMore) {
      const entries = await readLog(ports.log, this.next, through, PAGE_BYTES);
      if (entries[0]?.slot !== this.next) return false;
      const blocks = entries.map((entry) => encodeLogItem({ type: 'entry', ...entry }));
      this.next += entries.length;
      if (!response.write(Buffer.concat(blocks))) await drained(response);
    }
    if (this.next - 1 === slot && this.#told !== slot) {
      this.#told = slot;
      response.write(encodeLogItem({ type: 'state', slot, revision, stateHash }));
    }
    if (this.#chosen !== null && this.#chosen.slot < this.next) {
      const agoMs = Math.ceil(performance.now() - this.#chosen.atMs);
      this.#chosen = null;
      response.write(encodeLogItem({ type: 'complete', agoMs }));
    }
    if (isMore) await turnOfLongAnswers();
    else await sleep(POLL_MS);
    return true;
  }

  /** Sends a part of what the log does not hold any more. Returns false when there is none. */
  async #sendKept(): Promise<boolean> {
    const { response, next } = this;
    let page: Buffer[] = [];
    let bytes = 0;
    const send = async (): Promise<void> => {
      await writePiece(response, Buffer.concat(page));
      page = [];
      bytes = 0;
    };
    this.#isIntroduced = false;
    for await (const read of this.ports.kept.read(next)) {
      if (response.destroyed) return false;
      if (read.item.type === 'entry') this.next = read.item.slot + 1;
      page.push(read.bytes);
      bytes += read.bytes.length;
      if (bytes >= PAGE_BYTES) await send();
    }
    await send();
    return this.next > next;
  }

  async #ask(): Promise<void> {
    const { response, ports, token } = this;
    const atMs = performance.now();
    const timeoutMs = ASK_TIMEOUT_MS;
    const page = await ports.ask({ ...NEXT_TO_NOTHING, timeoutMs });
    // The token may have been revoked, and the state may be distrusted by now.
    if (page.type !== 'page' || ports.refusalOf(token) !== null) response.destroy();
    const members = await ports.ask({ type: 'members', timeoutMs, ...ONLY_LOOK });
    // The first one stays until it is reached: a later one might always be ahead of a slow disk.
    if (members.type === 'members') this.#chosen ??= { slot: members.report.chosenThrough, atMs };
  }
}
