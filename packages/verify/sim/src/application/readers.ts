/**
 * Readers of entries(). Each must get what apply() got, in order and without gaps, although it continues at another
 * replica whenever it loses its own.
 */
import { isDeepStrictEqual } from 'node:util';
import { decodeValue, type UncertainLogEntry } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { isDamage, StoreError } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import { Random } from '../run/random.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import type { NumberedCommand } from './command-checker.js';
import { show } from './fields.js';
import type { HistoryChecker } from './history-checker.js';

const READERS = 2;
/** A reader checks this often whether its replica is still there, and sometimes moves on anyway. */
const CHECK_MS = 400;

interface Reader {
  next: number;
  connection: {
    readonly host: ApplicationHost;
    readonly processNumber: number;
    readonly end: AbortController;
  } | null;
}

export class Readers {
  private readonly readers: Reader[] = Array.from({ length: READERS }, () => ({ next: 1, connection: null }));
  private readonly random: Random;

  constructor(
    private readonly world: ApplicationContext & { readonly history: HistoryChecker },
    /** The replicas at which a reader may begin. */
    private readonly candidates: () => readonly ApplicationHost[],
  ) {
    this.random = new Random(world.plan.seed, 'readers');
  }

  /** The last command that every reader has got, or has been told to be gone. */
  get index(): number {
    return Math.min(...this.readers.map(({ next }) => next)) - 1;
  }

  /** Some readers begin late, and so read from disk. */
  start(): void {
    const { clock, plan } = this.world;
    for (const reader of this.readers)
      clock.at(this.random.between(0, plan.faultsEndMs), () => this.check(reader));
  }

  private check(reader: Reader): void {
    const { connection } = reader;
    const hosts = this.candidates().filter(({ isUp }) => isUp);
    const isLost =
      connection === null ||
      connection.host.processNumber !== connection.processNumber ||
      !hosts.includes(connection.host);
    if ((isLost || this.random.chance(0.2)) && hosts.length > 0) {
      connection?.end.abort();
      // Only a reader that goes back meets damaged history.
      const { bitRot, clock, plan } = this.world;
      if (bitRot.isPlanned && clock.nowMs < plan.faultsEndMs + CHECK_MS && this.random.chance(0.5))
        reader.next = 1;
      const host = this.random.pick(hosts);
      const next = { host, processNumber: host.processNumber, end: new AbortController() };
      reader.connection = next;
      host.deliver(() => void this.read(reader, host, next.end.signal));
    }
    this.world.clock.after(CHECK_MS, () => this.check(reader));
  }

  private async read(reader: Reader, host: ApplicationHost, signal: AbortSignal): Promise<void> {
    const { replica } = host;
    if (replica === null) return;
    try {
      // Only a fault of a disk or a process can lose an outcome.
      const unknownOutcomes = this.world.plan.wrongOutcome === undefined;
      for await (const entry of replica.entries({ from: reader.next, signal, unknownOutcomes })) {
        if (signal.aborted) return;
        this.world.guard(() => this.checkEntry(host.name, reader.next, entry));
        reader.next += 1;
      }
    } catch (error) {
      if (signal.aborted) return;
      reader.connection = null;
      this.world.guard(() => this.onError(reader, host, replica.status().firstIndex, error));
    }
  }

  private checkEntry(
    who: string,
    index: number,
    { command, id: _id, rejected, ...context }: UncertainLogEntry<NumberedCommand>,
  ): void {
    const expected = this.world.checks.reference.at(index);
    if (!isDeepStrictEqual([context, command[1]], [expected.context, decodeValue(expected.bytes)]))
      throw safety(
        'entries',
        `a reader at ${who} got ${show({ ...context, command })} in place of index ${index}`,
      );
    if (this.world.commands.mayBeWrong(who, index)) return;
    if (rejected !== undefined && rejected !== (expected.outcome.type === 'rejected'))
      throw safety('entries', `a reader at ${who} got rejected: ${rejected} for index ${index}`);
  }

  private onError(reader: Reader, host: ApplicationHost, firstIndex: number, error: unknown): void {
    if (!(error instanceof KvdError)) throw error;
    const { history } = this.world;
    const nextIndex = error.code === 'KVD_COMPACTED' ? firstIndex : error.nextIndex;
    const isDiskFailure = error.cause instanceof StoreError && !isDamage(error.cause);
    if (nextIndex !== undefined) history.onMissed(host, reader.next, nextIndex, error);
    else if (history.isStrict && error.code === 'KVD_STORAGE' && !isDiskFailure)
      throw safety('entries', `a reader at ${host.name} misses a command: ${error.message}`);
    if (error.code === 'KVD_COMPACTED') {
      if (firstIndex <= reader.next && !host.disk.isTampered && !host.isDiskLost)
        throw safety(
          'entries',
          `${host.name} refuses index ${reader.next}, although it has index ${firstIndex}`,
        );
      reader.next = Math.max(reader.next, firstIndex);
    } else if (nextIndex !== undefined) reader.next = nextIndex;
    else if (error.code !== 'KVD_CLOSED' && !host.isExpected(error))
      throw safety('entries', `a reader at ${host.name} failed: ${error.message}`);
  }
}
