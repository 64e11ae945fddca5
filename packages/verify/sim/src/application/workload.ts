/** The application's callers. They submit commands and read at any replica, and retry the commands that have an id. */
import { decodeValue, type ReadContext } from '@kvd/machine';
import { type ErrorCode, KvdError } from '@kvd/protocol';
import { safety } from '../checkers/violation.js';
import { Random } from '../run/random.js';
import { drawCommand } from './application.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import type { TrackedCommand } from './command-checker.js';
import { type Outcome, returned } from './reference.js';

const BURSTS = 18;
const TIMEOUTS_MS = [100, 1000, 3000, 3000];
const RETRIES_MAX = 2;
const SUSPEND_MS_MAX = 2_500;
/** The errors that say that nothing was done. */
const REFUSALS: readonly ErrorCode[] = ['KVD_UNAVAILABLE', 'KVD_TIMEOUT', 'KVD_CLOSED', 'KVD_OVERLOADED'];

export class Workload {
  /** The calls that have not ended, each with the replica that has it. */
  private readonly pending = new Set<{ readonly host: ApplicationHost; readonly processNumber: number }>();
  private readonly random: Random;
  private readonly commandRandom: Random;

  constructor(private readonly world: ApplicationContext & { readonly hosts: readonly ApplicationHost[] }) {
    this.random = new Random(world.plan.seed, 'workload');
    this.commandRandom = new Random(world.plan.seed, 'commands');
  }

  /** Submits commands at random times within this period. */
  start(fromMs: number, untilMs: number): void {
    for (let i = 0; i < BURSTS; i++)
      this.world.clock.at(this.random.between(fromMs, untilMs), () =>
        this.atAnyReplica((host) => this.burst(host)),
      );
  }

  hasPendingCalls(at: ApplicationHost): boolean {
    return [...this.pending].some(
      ({ host, processNumber }) => host === at && processNumber === at.processNumber,
    );
  }

  /** Calls `done` if the replica answers a command and then a read. */
  probe(host: ApplicationHost, done: () => void): void {
    this.submit(host, this.newCommand(), null, () => this.read(host, done));
  }

  /** Calls `done` if the replica answers a command. */
  probeCommand(host: ApplicationHost, done: () => void): void {
    this.submit(host, this.newCommand(), null, done);
  }

  /** Some commands share a turn of the event loop, and others follow while those are in flight. */
  private burst(host: ApplicationHost): void {
    const { random, world } = this;
    if (host.replica === null) return;
    for (let count = random.integer(1, 4); count > 0; count--) {
      const command = this.newCommand();
      if (random.chance(0.3)) this.submitWithId(host, command, RETRIES_MAX);
      else
        this.submit(host, command, null, () => {
          if (random.chance(0.4)) this.atAnyReplica((other) => this.read(other));
        });
    }
    // The machine goes to sleep while its commands are in flight.
    if (
      random.chance(world.plan.suspendProbability) &&
      world.clock.nowMs + SUSPEND_MS_MAX < world.plan.faultsEndMs
    )
      world.clock.after(random.exponential(5), () => host.suspend(random.between(500, SUSPEND_MS_MAX)));
    if (random.chance(0.35))
      world.clock.after(random.exponential(5), () => host.deliver(() => this.burst(host)));
  }

  /** Retries after a while, sometimes even if the command was acknowledged. */
  private submitWithId(host: ApplicationHost, command: TrackedCommand, retries: number): void {
    const { random, world } = this;
    const id = `command-${command.number}`;
    let isAcknowledged = false;
    this.submit(host, command, id, () => {
      isAcknowledged = true;
      if (random.chance(0.05)) this.atAnyReplica((other) => this.reuseId(other, id));
    });
    if (retries === 0) return;
    world.clock.after(random.exponential(1000), () => {
      if (!isAcknowledged || random.chance(0.25))
        this.atAnyReplica((other) => this.submitWithId(other, command, retries - 1));
    });
  }

  /** The command is not tracked, so it is a violation if any replica applies it. */
  private reuseId(host: ApplicationHost, id: string): void {
    this.waitFor(
      host,
      host.replica?.submit([-1, null], { id }),
      () => {
        throw safety('answers', `${host.name} accepted the id ${id} for another command`);
      },
      (error) => {
        if (![...REFUSALS, 'KVD_OUTCOME_UNKNOWN', 'KVD_IDEMPOTENCY_CONFLICT'].includes(error.code))
          throw error;
      },
    );
  }

  private submit(host: ApplicationHost, command: TrackedCommand, id: string | null, done: () => void): void {
    const { commands, checks, eventLog } = this.world;
    const acknowledge = (outcome: Outcome | null): void => {
      commands.onAcknowledged(host.name, command, outcome);
      done();
    };
    const mayLoseResult = id === null || checks.application.usesStorage === true;
    const options = { timeoutMs: this.random.pick(TIMEOUTS_MS), ...(id !== null && { id }) };
    command.submitters.push(`process ${host.processNumber} of ${host.name}`);
    eventLog.trace(host.id, () => `submits command ${command.number} with ${JSON.stringify(options)}`);
    this.waitFor(
      host,
      host.replica?.submit([command.number, decodeValue(command.bytes)], options),
      (value) => acknowledge(returned(value)),
      (error) => {
        if (error.code === 'KVD_REJECTED') acknowledge({ type: 'rejected', message: error.message });
        else if (error.code === 'KVD_RESULT_LOST' && mayLoseResult) acknowledge(null);
        else if (REFUSALS.includes(error.code)) commands.onRefused(command);
        else if (error.code !== 'KVD_OUTCOME_UNKNOWN') throw error;
      },
    );
  }

  private read(host: ApplicationHost, done?: () => void): void {
    const { commands } = this.world;
    const { observedIndex } = commands;
    const { replica, machine } = host;
    if (machine === null) return;
    const reader = ({ version }: ReadContext): number => {
      this.world.guard(() => machine.checkShape(version, 'a read'));
      return machine.index;
    };
    this.waitFor(
      host,
      replica?.read(reader, { timeoutMs: this.random.pick(TIMEOUTS_MS) }),
      (index) => {
        commands.onRead(host.name, index, observedIndex);
        done?.();
      },
      (error) => {
        if (!REFUSALS.includes(error.code)) throw error;
      },
    );
  }

  private waitFor<T>(
    host: ApplicationHost,
    promise: Promise<T> | undefined,
    onResult: (result: T) => void,
    onError: (error: KvdError) => void,
  ): void {
    if (promise === undefined) return;
    const call = { host, processNumber: host.processNumber };
    const end = (handle: () => void): void => {
      this.pending.delete(call);
      this.world.guard(handle);
    };
    this.pending.add(call);
    promise.then(
      (result) => end(() => onResult(result)),
      (error: unknown) =>
        end(() => {
          if (!(error instanceof KvdError)) throw error;
          onError(error);
        }),
    );
  }

  private atAnyReplica(call: (host: ApplicationHost) => void): void {
    const hosts = this.world.hosts.filter(({ isUp, isWitness }) => isUp && !isWitness);
    if (hosts.length === 0) return;
    const host = this.random.pick(hosts);
    host.deliver(() => call(host));
  }

  private newCommand(): TrackedCommand {
    const { checks, commands } = this.world;
    return commands.track(drawCommand(checks.application, this.commandRandom));
  }
}
