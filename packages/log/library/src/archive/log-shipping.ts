/**
 * The end of a kvd/log replica that archivers read from: it ships the log (log-shipper.ts in @kvd/host), and keeps the
 * slots that an archiver has not saved yet. They stay in the log itself, whose history costs only disk space.
 *
 * An archiver may continue at any replica, so the replicas tell each other its position. These reports are messages
 * between hosts, which a release without this class ignores.
 */
import type { ServerResponse } from 'node:http';
import { join } from 'node:path';
import type { ArchivedEntry } from '@kvd/archive';
import {
  freeBytes,
  type HttpResponse,
  type LogQuery,
  LogReaders,
  LogShipper,
  persistLogReaders,
  type ReaderReport,
  retainedForArchivers,
  systemClock,
} from '@kvd/host';
import type { MachineReplica } from '@kvd/machine';
import { KvdError, LIST_MEMBERS } from '@kvd/protocol';
import { performance, setImmediate } from '@kvd/socket';
import { MachineLogSource } from './machine-log-source.js';

const TOPIC = 'log-readers';
const REPORT_INTERVAL_MS = 1_000;

export class LogShipping {
  readonly #readers = new LogReaders(() => performance.now());
  readonly #file: ReturnType<typeof persistLogReaders>;
  readonly #source: MachineLogSource;
  readonly #shipper: LogShipper;
  readonly #streams = new Set<ServerResponse>();
  #freeBytes: number;
  #sinceReportMs = 0;

  /** Must be created before the log is first truncated. */
  constructor(
    private readonly replica: MachineReplica,
    private readonly directory: string,
  ) {
    this.#file = persistLogReaders(this.#readers, join(directory, 'log-readers'), systemClock);
    this.#freeBytes = freeBytes(directory);
    this.#source = new MachineLogSource(replica);
    this.#shipper = new LogShipper({
      source: this.#source,
      readers: this.#readers,
      listMembers: (timeoutMs) =>
        new Promise((resolve) =>
          replica.requestMembers({ type: 'members', timeoutMs, ...LIST_MEMBERS }, resolve),
        ),
      yieldTurn: () => new Promise((resolve) => setImmediate(resolve)),
    });
  }

  /** The first slot that the log must keep for archivers, or Infinity. One whose slots are gone has to start over. */
  get retainFrom(): number {
    const { log, state } = this.replica;
    const neededFrom = this.#readers.firstNeededFrom(log.handle.slots.deletedThrough + 1);
    if (state === null) return Number.POSITIVE_INFINITY;
    return retainedForArchivers(neededFrom, this.#freeBytes, (bytes) => state.commands.slotOfLast(bytes));
  }

  /** Streams the log until the archiver disconnects. @throws KvdError before anything is sent */
  async serve(response: ServerResponse, query: LogQuery): Promise<void> {
    const { refusal } = this.#source;
    if (refusal !== null) throw new KvdError('KVD_UNAVAILABLE', refusal);
    this.#streams.add(response);
    await this.#shipper
      .serve(response, query, async () => this.#source.refusal === null)
      .finally(() => {
        this.#streams.delete(response);
        this.#source.recent.clear();
      });
  }

  onApplied(entry: ArchivedEntry): void {
    if (this.#streams.size > 0) this.#source.recent.add(entry);
  }

  /** @throws KvdError KVD_BAD_REQUEST */
  acknowledge(query: LogQuery): HttpResponse {
    return this.#shipper.acknowledge(query);
  }

  /** Called by the Ticker. */
  sample(intervalMs: number): void {
    this.#sinceReportMs += intervalMs;
    if (this.#sinceReportMs < REPORT_INTERVAL_MS) return;
    this.#sinceReportMs = 0;
    const reports = this.#readers.report();
    if (reports.length === 0) return;
    this.#freeBytes = freeBytes(this.directory);
    const { log } = this.replica;
    const body = Buffer.from(JSON.stringify(reports));
    for (const { identity } of log.handle.peers.all) log.sendToHost(identity.replicaId, TOPIC, body);
  }

  /** @throws SyntaxError if the body is not JSON */
  onHostMessage(_from: number, topic: string, body: Uint8Array): void {
    if (topic === TOPIC) this.#readers.merge(JSON.parse(Buffer.from(body).toString()) as ReaderReport[]);
  }

  /** Resolves when nothing is written to the directory any more. */
  close(): Promise<void> {
    for (const response of this.#streams) response.destroy();
    this.#file.cancel();
    return this.#file.idle;
  }
}
