/**
 * Consumers of events(). Each must get the reference's events, in order and each once, although it continues at another replica
 * whenever it loses its own. It may be told that events are gone only by a replica whose log lacks slots, or has been damaged.
 */
import { isDeepStrictEqual } from 'node:util';
import type { CommandEvents } from '@kvd/machine';
import { KvdError } from '@kvd/protocol';
import { safety } from '../checkers/violation.js';
import { Random } from '../run/random.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import { show } from './fields.js';
import { eventsOf } from './reference.js';

const CONSUMERS = 3;
/** A consumer checks this often whether its replica is still there, and sometimes moves on anyway. */
const CHECK_MS = 400;
const CRASH_PROBABILITY = 0.2;
const CRASH_DELAY_MS = 2;

interface Consumer {
  next: number;
  connection: {
    readonly host: ApplicationHost;
    readonly processNumber: number;
    readonly end: AbortController;
  } | null;
}

export class Consumers {
  private readonly consumers: Consumer[] = [];
  private readonly random: Random;
  private examinedCommands = 0;

  constructor(
    private readonly world: ApplicationContext,
    private readonly candidates: () => readonly ApplicationHost[],
  ) {
    this.random = new Random(world.plan.seed, 'consumers');
  }

  /** A run without events has no consumers. */
  afterStep(): void {
    const { commands } = this.world.checks.reference;
    if (this.examinedCommands === commands.length) return;
    const hasEvents = commands.slice(this.examinedCommands).some(({ emitted }) => emitted.length > 0);
    this.examinedCommands = commands.length;
    if (!hasEvents) return;
    this.start();
    this.crashBeforePublishing();
  }

  /** Events wait for only one round trip, which the plan's faults seldom hit. The other seeds have scenarios that need their own faults. */
  private crashBeforePublishing(): void {
    const { clock, plan } = this.world;
    if (plan.seed % 2 !== 0 || plan.seed % 5 === 0 || clock.nowMs >= plan.faultsEndMs) return;
    if (!this.random.chance(CRASH_PROBABILITY)) return;
    const hitsAll = this.random.chance(0.5);
    for (const host of this.candidates())
      if (hitsAll || host.replica?.isLeader === true)
        clock.after(this.random.exponential(CRASH_DELAY_MS), () => host.crash('some'));
  }

  /** All but the first begin late, and so read from disk. */
  private start(): void {
    const { clock, plan } = this.world;
    while (this.consumers.length < CONSUMERS) {
      const consumer = { next: 1, connection: null };
      const delayMs = this.consumers.length === 0 ? 0 : this.random.between(0, plan.faultsEndMs);
      this.consumers.push(consumer);
      clock.after(delayMs, () => this.check(consumer));
    }
  }

  /** Says which events through this index a consumer still lacks, or returns ''. */
  whyNotAt(lastIndex: number): string {
    const index = Math.min(...this.consumers.map(({ next }) => this.firstWithEvents(next)));
    return index <= lastIndex ? `a consumer waits for the events of index ${index}` : '';
  }

  private firstWithEvents(from: number): number {
    const found = this.world.checks.reference.commands.find(
      (command) => command.context.index >= from && eventsOf(command).length > 0,
    );
    return found?.context.index ?? Number.POSITIVE_INFINITY;
  }

  private check(consumer: Consumer): void {
    const { connection } = consumer;
    const hosts = this.candidates().filter(({ isUp }) => isUp);
    const isLost =
      connection === null ||
      connection.host.processNumber !== connection.processNumber ||
      !hosts.includes(connection.host);
    if ((isLost || this.random.chance(0.2)) && hosts.length > 0) {
      connection?.end.abort();
      const host = this.random.pick(hosts);
      const next = { host, processNumber: host.processNumber, end: new AbortController() };
      consumer.connection = next;
      host.deliver(() => void this.read(consumer, host, next.end.signal));
    }
    this.world.clock.after(CHECK_MS, () => this.check(consumer));
  }

  private async read(consumer: Consumer, host: ApplicationHost, signal: AbortSignal): Promise<void> {
    const { replica } = host;
    if (replica === null) return;
    try {
      for await (const item of replica.events({ from: consumer.next, signal })) {
        if (signal.aborted) return;
        this.world.guard(() => this.checkItem(host.name, consumer.next, item));
        consumer.next = item.index + 1;
      }
    } catch (error) {
      if (signal.aborted) return;
      consumer.connection = null;
      this.world.guard(() => this.onError(consumer, host, replica.status().firstIndex, error));
    }
  }

  private checkItem(who: string, next: number, item: CommandEvents): void {
    const { index } = item;
    const command = this.world.checks.reference.at(index);
    const fail = (problem: string): never => {
      throw safety('events', `a consumer at ${who} ${problem}`);
    };
    if (index < next) fail(`got the events of index ${index} again`);
    if (this.firstWithEvents(next) < index)
      fail(`has lost the events of index ${this.firstWithEvents(next)}`);
    // A leader whose machine is wrong misleads consumers, as it does its callers.
    if (this.world.commands.wrongOutcome?.index === index) return;
    if (command.outcome.type === 'rejected') fail(`got events of the rejected command ${index}`);
    if (!isDeepStrictEqual(item, { index, timeMs: command.context.timeMs, events: command.emitted }))
      fail(`got ${show(item)} in place of ${show(command.emitted)}`);
  }

  private onError(consumer: Consumer, host: ApplicationHost, firstIndex: number, error: unknown): void {
    if (!(error instanceof KvdError)) throw error;
    const nextIndex = error.code === 'KVD_COMPACTED' ? firstIndex : error.nextIndex;
    if (nextIndex === undefined) {
      if (error.code === 'KVD_CLOSED' || host.isExpected(error)) return;
      throw safety('events', `a consumer at ${host.name} failed: ${error.message}`);
    }
    if (!this.mayLackSlots(host))
      throw safety('events', `a consumer at ${host.name}, which has the whole log, got: ${error.message}`);
    consumer.next = Math.max(consumer.next, nextIndex);
  }

  /** It judges by the disk, and not by what the replica says. */
  private mayLackSlots(host: ApplicationHost): boolean {
    const { protocol, bitRot } = this.world;
    if (host.identity === null || !host.retainsAll || host.disk.isTampered || bitRot.isPlanned) return true;
    const { deletedThrough, gaps } = protocol.directories.recordOf(host.identity);
    return deletedThrough > 0 || gaps.length > 0 || host.isDiskLost;
  }
}
