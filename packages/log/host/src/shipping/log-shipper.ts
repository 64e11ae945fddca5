/**
 * Log shipping, for continuous backup (`kvctl archive run`). GET /v1/log?from=SLOT streams the chosen log entries from
 * that slot on, indefinitely, in the archive format (log-format.ts). Without `from` it starts at the next slot. A
 * client that names itself with `reader=NAME` has its position recorded, and the entries that it still needs are
 * retained while it is offline. It reports that position with POST /v1/log. Until it does, the position is estimated.
 *
 * Rule: a slot is sent only if this log knows it to be chosen and the source's checkpoint covers it. (Safety rule
 *   S4 of PROTOCOL.md: a replica serves only values that are durably known to be chosen.)
 * Why safe: beyond that point, the log may hold values that were accepted but never chosen. Also, the state hash is
 *   known at a checkpoint, so a client that replays the log can compare hashes.
 *
 * The stream has three kinds of items: `entry` (one slot), `state` (the state hash after a slot) and `complete`. Once
 * a second, the leader is asked how far the log is chosen. When everything up to there has been sent, a `complete`
 * item tells the client that it has all writes up to that moment. A replica that is cut off from the leader sends
 * none.
 *
 * A slot is a position in the Paxos log, and "chosen" means committed. Of the slots that this replica stores,
 * `truncatedThrough` is the last that was truncated, and `chosenThrough` the last up to which all are chosen.
 */
import type { ServerResponse } from 'node:http';
import {
  type DecodedLogItem,
  encodeLogEntries,
  encodeLogItem,
  LOG_MAGIC,
  type StateCheckpoint,
} from '@kvd/archive';
import type { Slot } from '@kvd/paxos';
import { type ErrorResponse, KvdError, type MembersResponse } from '@kvd/protocol';
import { performance, sleep } from '@kvd/socket';
import { COMMON_HEADERS, drained, type HttpResponse, OK } from '../http/respond.js';
import { systemClock } from '../time/clock.js';
import { every } from '../time/every.js';
import type { LogReaders } from './log-readers.js';
import { encodeOriginBlock, type LogSource } from './log-source.js';
import { ReaderCheckpoint } from './reader-checkpoint.js';

/** Each reader costs this process CPU time and disk reads. */
const READERS_MAX = 4;
const PAGE_BYTES = 1024 * 1024;
/** How often to look for new entries. */
const POLL_MS = 50;
const LEADER_CHECK_MS = 1_000;
const LEADER_CHECK_TIMEOUT_MS = 5_000;

export interface LogShipperPorts {
  readonly source: LogSource;
  /** Chosen slots before the log, which an earlier release of the store has left in its archive spool. */
  readonly spool?: { has(slot: Slot): boolean; read(slot: Slot): AsyncIterable<DecodedLogItem> };
  /** The first slot that each named reader still needs. */
  readonly readers: Pick<LogReaders, 'setPosition' | 'positionOf'>;
  /** Asks the leader for the list of members, whose report includes the last chosen slot. */
  listMembers(timeoutMs: number): Promise<MembersResponse | ErrorResponse>;
  /** Lets the replica do other work between two pages. */
  yieldTurn(): Promise<void>;
}

/** The query of GET and POST /v1/log. */
export interface LogQuery {
  readonly from: Slot | undefined;
  readonly reader: string | undefined;
}

/** Resolves with false once the stream may no longer be served. */
type StreamCheck = (timeoutMs: number) => Promise<boolean>;

export class LogShipper {
  readonly #openStreams = new Set<{ readonly reader: string | undefined; isAcknowledged: boolean }>();

  constructor(private readonly ports: LogShipperPorts) {}

  /**
   * Streams the log until the client disconnects.
   * @throws KvdError before anything is sent
   */
  async serve(response: ServerResponse, { from, reader }: LogQuery, mayContinue: StreamCheck): Promise<void> {
    const { source, spool, readers } = this.ports;
    if (this.#openStreams.size >= READERS_MAX)
      throw new KvdError('KVD_OVERLOADED', `too many concurrent log readers (limit: ${READERS_MAX})`);
    const firstSlot = from ?? source.checkpoint().slot + 1;
    const { truncatedThrough } = source.storedSlots();
    if (firstSlot <= truncatedThrough && spool?.has(firstSlot) !== true)
      throw new KvdError('KVD_COMPACTED', `the log of this replica begins with slot ${truncatedThrough + 1}`);
    const holeThrough = source.holeThrough(firstSlot);
    if (holeThrough !== null)
      throw new KvdError(
        'KVD_COMPACTED',
        `the log of this replica lacks slot ${firstSlot}, and continues with slot ${holeThrough + 1}`,
      );
    // A reader that reconnects may not have saved what it last received, so its recorded position is not advanced to
    // `from`. The checkpoint estimates from elapsed time how much the reader has saved.
    const recordedPosition =
      from === undefined || reader === undefined ? firstSlot : readers.positionOf(reader);
    const checkpoint = new ReaderCheckpoint(Math.min(firstSlot, recordedPosition), performance.now());
    const stream = { reader, isAcknowledged: false };
    const savePosition = (): void => {
      if (reader !== undefined && !stream.isAcknowledged)
        readers.setPosition(reader, checkpoint.savedPosition);
    };
    response.writeHead(200, { ...COMMON_HEADERS, 'Content-Type': 'application/octet-stream' });
    response.write(LOG_MAGIC);
    this.#openStreams.add(stream);
    try {
      await new LogStream(response, this.ports, firstSlot, mayContinue, checkpoint, savePosition).run();
    } finally {
      this.#openStreams.delete(stream);
      savePosition();
    }
  }

  /** Records that the reader has saved all slots before `from`. */
  acknowledge({ from, reader }: LogQuery): HttpResponse {
    if (from === undefined || reader === undefined)
      throw new KvdError('KVD_BAD_REQUEST', 'the parameters from and reader are required');
    for (const stream of this.#openStreams) if (stream.reader === reader) stream.isAcknowledged = true;
    this.ports.readers.setPosition(reader, from);
    return OK;
  }
}

/** One response of GET /v1/log. */
class LogStream {
  /**
   * The last slot that the leader reported as chosen, and when it was asked. Once that slot has been sent, a `complete`
   * item follows and this is reset to null. Also null until a leader has responded.
   */
  #completenessTarget: { readonly slot: Slot; readonly askedAtMs: number } | null = null;
  /** The last slot for which the state hash was sent. */
  #lastHashedSlot: Slot = 0;
  /** The state up to which the log is being sent. It is kept until it is reached: a newer one might always stay ahead of the disk. */
  #target: StateCheckpoint | null = null;
  /** The version in the last origin block, a header that names the cluster and replica whose entries follow. Null if one is due. */
  #sentVersion: string | null = null;

  constructor(
    private readonly response: ServerResponse,
    private readonly ports: LogShipperPorts,
    /** The slot to be sent next. */
    private nextSlot: Slot,
    private readonly mayContinue: StreamCheck,
    private readonly checkpoint: ReaderCheckpoint,
    /** Records the reader's saved position. */
    private readonly savePosition: () => void,
  ) {}

  async run(): Promise<void> {
    const { response } = this;
    const timers = [
      every(systemClock, LEADER_CHECK_MS, this.savePosition),
      every(systemClock, LEADER_CHECK_MS, () => this.#checkWithLeader()),
    ];
    const cancelTimers = (): void => {
      for (const timer of timers) timer.cancel();
    };
    // A read of a log that has closed may never end.
    response.once('close', cancelTimers);
    try {
      this.savePosition();
      void this.#checkWithLeader();
      let canContinue = true;
      while (canContinue && !response.destroyed) canContinue = await this.#sendNextPage();
    } finally {
      cancelTimers();
      // Errors cannot be reported in the stream. The client learns the cause from the response when it reconnects.
      response.destroy();
    }
  }

  /** Returns false if this replica cannot continue the stream. */
  async #sendNextPage(): Promise<boolean> {
    const { response, ports } = this;
    const { source } = ports;
    const { truncatedThrough, chosenThrough } = source.storedSlots();
    this.checkpoint.onConsumed(this.nextSlot, performance.now());
    if (this.nextSlot <= truncatedThrough) return this.#sendFromSpool();
    const { version } = source.origin();
    if (version !== this.#sentVersion) response.write(encodeOriginBlock(source, this.nextSlot));
    this.#sentVersion = version;
    if (this.#target === null || this.#target.slot < this.nextSlot) this.#target = source.checkpoint();
    const target = this.#target;
    const lastSendableSlot = Math.min(target.slot, chosenThrough);
    if (this.nextSlot <= lastSendableSlot) {
      const entries = await source.read(this.nextSlot, lastSendableSlot, PAGE_BYTES);
      if (entries[0]?.slot !== this.nextSlot) return false;
      this.nextSlot += entries.length;
      // The parts share a system call without cork(), after which Node.js 22 and 24 may emit no 'drain' (nodejs/node#60432).
      const hasRoom = encodeLogEntries(entries).map((part) => response.write(part));
      if (hasRoom.includes(false)) await drained(response);
    }
    if (this.nextSlot - 1 === target.slot && this.#lastHashedSlot !== target.slot) {
      this.#lastHashedSlot = target.slot;
      response.write(encodeLogItem({ type: 'state', ...target }));
    }
    if (this.#completenessTarget !== null && this.#completenessTarget.slot < this.nextSlot) {
      const agoMs = Math.ceil(performance.now() - this.#completenessTarget.askedAtMs);
      this.#completenessTarget = null;
      response.write(encodeLogItem({ type: 'complete', agoMs }));
    }
    // Following each slot at once would cost a read and a write for every slot.
    if (this.nextSlot <= lastSendableSlot) await ports.yieldTurn();
    else await sleep(POLL_MS);
    return true;
  }

  /**
   * Sends entries that the log no longer has, from the archive spool. Returns false if the spool lacks the next slot.
   */
  async #sendFromSpool(): Promise<boolean> {
    const { response, nextSlot: firstSlot } = this;
    let page: Buffer[] = [];
    let bytes = 0;
    const flushPage = async (): Promise<void> => {
      if (!response.write(Buffer.concat(page))) await drained(response);
      await this.ports.yieldTurn();
      page = [];
      bytes = 0;
    };
    this.#sentVersion = null;
    for await (const spooled of this.ports.spool?.read(firstSlot) ?? []) {
      if (response.destroyed) return false;
      if (spooled.item.type === 'entry') this.nextSlot = spooled.item.slot + 1;
      page.push(spooled.bytes);
      bytes += spooled.bytes.length;
      if (bytes >= PAGE_BYTES) await flushPage();
    }
    await flushPage();
    return this.nextSlot > firstSlot;
  }

  /** Ends the stream if it may no longer be served, and asks the leader how far the log is chosen. */
  async #checkWithLeader(): Promise<void> {
    const askedAtMs = performance.now();
    if (!(await this.mayContinue(LEADER_CHECK_TIMEOUT_MS))) return void this.response.destroy();
    const members = await this.ports.listMembers(LEADER_CHECK_TIMEOUT_MS);
    // Keep the first target until it is reached: a newer one might always stay ahead of a slow disk.
    if (members.type === 'members')
      this.#completenessTarget ??= { slot: members.report.chosenThrough, askedAtMs };
  }
}
