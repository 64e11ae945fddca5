/**
 * Log shipping, for continuous backup (`kvctl archive run`). GET /v1/log?from=SLOT streams the chosen log entries from
 * that slot on, indefinitely, in the archive format (log-format.ts). Without `from` it starts at the next slot. A
 * client that names itself with `reader=NAME` has its position recorded, and the entries that it still needs are
 * retained while it is offline. It reports that position with POST /v1/log. Until it does, the position is estimated.
 *
 * Rule: a slot is sent only if this log knows it to be chosen and its effects are in the on-disk state. (Safety rule
 *   S4 of PROTOCOL.md: a replica serves only values that are durably known to be chosen.)
 * Why safe: beyond that point, the log may hold values that were accepted but never chosen. Also, the state hash is
 *   known at the last slot of the on-disk state, so a client that replays the log can compare hashes.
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
import { setTimeout as sleep } from 'node:timers/promises';
import type { LogSlots } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import {
  KvdError,
  LIST_MEMBERS,
  type Refusal,
  type Request,
  type Response,
  type TokenId,
} from '@kvd/store-protocol';
import { encodeLogItem, LOG_MAGIC } from '@kvd/recovery';
import type { KvState } from '@kvd/state';
import { COMMON_HEADERS, type HttpResponse, OK, systemClock } from '@kvd/host';
import type { ArchiveSpool } from '../../../archive/archive-spool.js';
import type { LogReaders } from '../../../archive/log-readers.js';
import { type LogSource, encodeOriginBlock } from '../../../archive/log-source.js';
import { ReaderCheckpoint } from '../../../archive/reader-checkpoint.js';
import { yieldToOtherStreams } from '../../../flow-control/stream-scheduler.js';
import { readLog } from '../../../storage/read-log.js';
import { every } from '../../../time/every.js';
import { type HttpCall, expectResponse } from '../../call.js';
import { drained, writeChunk } from '../../json-lines.js';
import { MINIMAL_READ, requireState } from './snapshot-routes.js';

/** Each reader costs this process CPU time and disk reads. */
const READERS_MAX = 4;
const PAGE_BYTES = 256 * 1024;
/** How often to look for new entries. They become available when the state is flushed, every 100 ms. */
const POLL_MS = 50;
const LEADER_CHECK_MS = 1_000;
const LEADER_CHECK_TIMEOUT_MS = 5_000;

interface LogPorts extends LogSource {
  readonly log: Pick<LogSlots, 'read' | 'holeThrough'>;
  /** The state machine, whose `durable` describes what is on disk. Null on a witness, which keeps no state. */
  readonly state: Pick<KvState, 'durable'> | null;

  /** The archive spool: chosen slots that were truncated from the log and are retained for archivers. */
  readonly spool: Pick<ArchiveSpool, 'has' | 'read'>;
  /** The first slot that each named reader still needs. */
  readonly readers: Pick<LogReaders, 'setPosition' | 'positionOf'>;

  /** Sends a request on behalf of this process. */
  readonly request: (request: Request) => Promise<Response>;
  /** Returns why the token is no longer authorized to read the log, or null if it is. */
  readonly refusalOf: (token: TokenId) => Refusal | null;
}

export class LogStreams {
  readonly #openStreams = new Set<{ readonly reader: string | undefined; isAcknowledged: boolean }>();

  constructor(private readonly ports: LogPorts) {}

  /**
   * Streams the log until the client disconnects.
   * @throws KvdError before anything is sent
   */
  async serve(call: HttpCall): Promise<void> {
    const { response, token } = call;
    const { query } = call;
    const from = query.integer('from');
    const reader = query.name('reader');
    const { request, storedSlots, spool, readers } = this.ports;
    const state = requireState(this.ports.state);
    // A trivial read, made only because it fails if this replica's state may be corrupt.
    expectResponse(await request({ ...MINIMAL_READ, timeoutMs: LEADER_CHECK_TIMEOUT_MS }), 'page');
    // Checked after the `await`, so that simultaneous requests see each other.
    if (this.#openStreams.size >= READERS_MAX)
      throw new KvdError('KVD_OVERLOADED', `too many concurrent log readers (limit: ${READERS_MAX})`);
    const firstSlot = from ?? state.durable.slot + 1;
    const { truncatedThrough } = storedSlots();
    if (firstSlot <= truncatedThrough && !spool.has(firstSlot))
      throw new KvdError('KVD_COMPACTED', `the log of this replica begins with slot ${truncatedThrough + 1}`);
    const holeThrough = this.ports.log.holeThrough(firstSlot);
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
      await new LogStream(response, this.ports, state, firstSlot, token, checkpoint, savePosition).run();
    } finally {
      this.#openStreams.delete(stream);
      savePosition();
    }
  }

  /** Records that the reader has saved all slots before `from`. */
  acknowledge(call: HttpCall): HttpResponse {
    const { query } = call;
    const from = query.integer('from');
    const reader = query.name('reader');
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
  /** Whether the origin block has been sent: a header that names the cluster and replica whose entries follow. */
  #hasSentOrigin = false;

  constructor(
    private readonly response: ServerResponse,
    private readonly ports: LogPorts,
    private readonly state: Pick<KvState, 'durable'>,
    /** The slot to be sent next. */
    private nextSlot: Slot,
    private readonly token: TokenId,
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
    try {
      this.savePosition();
      void this.#checkWithLeader();
      let canContinue = true;
      while (canContinue && !response.destroyed) canContinue = await this.#sendNextPage();
    } finally {
      for (const timer of timers) timer.cancel();
      // Errors cannot be reported in the stream. The client learns the cause from the response when it reconnects.
      response.destroy();
    }
  }

  /** Returns false if this replica cannot continue the stream. */
  async #sendNextPage(): Promise<boolean> {
    const { response, ports } = this;
    const { slot: durableSlot, revision, stateHash } = this.state.durable;
    const { truncatedThrough, chosenThrough } = ports.storedSlots();
    this.checkpoint.onConsumed(this.nextSlot, performance.now());
    if (this.nextSlot <= truncatedThrough) return this.#sendFromSpool();
    if (!this.#hasSentOrigin) response.write(encodeOriginBlock(ports, this.nextSlot));
    this.#hasSentOrigin = true;
    const lastSendableSlot = Math.min(durableSlot, chosenThrough);
    const hasNewEntries = this.nextSlot <= lastSendableSlot;
    if (hasNewEntries) {
      const entries = await readLog(ports.log, this.nextSlot, lastSendableSlot, PAGE_BYTES);
      if (entries[0]?.slot !== this.nextSlot) return false;
      const blocks = entries.map((entry) => encodeLogItem({ type: 'entry', ...entry }));
      this.nextSlot += entries.length;
      if (!response.write(Buffer.concat(blocks))) await drained(response);
    }
    // The state hash is known only for the last slot of the on-disk state, so send it when the stream is there.
    if (this.nextSlot - 1 === durableSlot && this.#lastHashedSlot !== durableSlot) {
      this.#lastHashedSlot = durableSlot;
      response.write(encodeLogItem({ type: 'state', slot: durableSlot, revision, stateHash }));
    }
    if (this.#completenessTarget !== null && this.#completenessTarget.slot < this.nextSlot) {
      const agoMs = Math.ceil(performance.now() - this.#completenessTarget.askedAtMs);
      this.#completenessTarget = null;
      response.write(encodeLogItem({ type: 'complete', agoMs }));
    }
    if (hasNewEntries) await yieldToOtherStreams();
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
      await writeChunk(response, Buffer.concat(page));
      page = [];
      bytes = 0;
    };
    this.#hasSentOrigin = false;
    for await (const spooled of this.ports.spool.read(firstSlot)) {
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
    const { response, ports, token } = this;
    const askedAtMs = performance.now();
    const timeoutMs = LEADER_CHECK_TIMEOUT_MS;
    const healthCheck = await ports.request({ ...MINIMAL_READ, timeoutMs });
    // By now the token may have been revoked, or the state may no longer be trusted.
    if (healthCheck.type !== 'page' || ports.refusalOf(token) !== null) response.destroy();
    // The leader answers a request for the member list, and its report includes the last chosen slot.
    const members = await ports.request({ type: 'members', timeoutMs, ...LIST_MEMBERS });
    // Keep the first target until it is reached: a newer one might always stay ahead of a slow disk.
    if (members.type === 'members')
      this.#completenessTarget ??= { slot: members.report.chosenThrough, askedAtMs };
  }
}
