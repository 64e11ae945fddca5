/**
 * A run in which an operator copies the directories one after the other, and later restores all the copies. That breaks
 * the assumptions of Paxos, so its checker is switched off then. What remains is S12: the replicas with the oldest copies
 * form a quorum and go on, and the one with the newest copy must never serve its own history. In the end, all serve again,
 * unless one of the others has learned slots from it. Then there are three logs, and only then may the replicas stop.
 */
import { nextTick } from 'node:process';
import { text } from 'node:stream/consumers';
import type { LogDirectory } from '@kvd/log-directory';
import { type Machine, machinePeerCodec } from '@kvd/machine';
import type { Incarnation, ReplicaId, Slot, Value } from '@kvd/paxos';
import { KvdError } from '@kvd/protocol';
import { hashOf } from '../checkers/protocol.js';
import { liveness, safety, type Violation } from '../checkers/violation.js';
import type { VirtualDisk } from '../host/disk.js';
import type { LogContext } from '../host/machine-context.js';
import { drawShape } from '../plan/generate.js';
import type { Plan } from '../plan/plan.js';
import { LogWorld, type RunOptions } from '../run/log-world.js';
import { Random } from '../run/random.js';
import { MachineHost } from './machine-host.js';

const CALL_EVERY_MS = 40;
const COPY_EVERY_MS = 700;
const FIRST_COPY_MS = 2_500;
const END_MS = 60_000;

/** A machine whose state is the list of its commands. With `hasOwnStorage`, the list survives its process. */
function historyMachine(history: number[], hasOwnStorage: boolean): Machine<number> {
  return {
    apply: (command) => history.push(command),
    snapshot: () => [Buffer.from(JSON.stringify(history))],
    restore: async (chunks) =>
      void history.splice(0, history.length, ...(JSON.parse(await text(chunks)) as number[])),
    ...(hasOwnStorage && { durableIndex: () => history.length }),
  };
}

class RestoredHost extends MachineHost<LogContext, number> {
  history: number[] = [];
  /** The value that it has last applied in each slot. */
  applied = new Map<Slot, string>();
  hasFoundNoMajority = false;
  private incarnation: Incarnation = '';

  protected async createMachine({ identity }: LogDirectory): Promise<Machine<number>> {
    const hasOwnStorage = this.world.plan.seed % 2 === 0;
    this.history = hasOwnStorage && identity.incarnation === this.incarnation ? [...this.history] : [];
    this.incarnation = identity.incarnation;
    return historyMachine(this.history, hasOwnStorage);
  }

  protected override onApplying(slot: Slot, value: Value): void {
    this.applied.set(slot, hashOf(value));
  }

  isExpected(error: unknown): boolean {
    this.hasFoundNoMajority = error instanceof KvdError && error.code === 'KVD_STATE_DIVERGED';
    return this.hasFoundNoMajority;
  }
}

class RestoredWorld extends LogWorld<RestoredHost> {
  readonly isUnrecoverable = false;
  private readonly copies = new Map<
    RestoredHost,
    Pick<RestoredHost, 'history' | 'applied'> & { memory: VirtualDisk['memory'] }
  >();
  private isRestored = false;
  private commands = 0;
  /** The longest history that a caller has seen since the copies were restored, and the replicas that have served one. */
  private seen: readonly number[] = [];
  private readonly serving = new Set<RestoredHost>();
  /** The commands that the restored cluster has acknowledged. */
  private acknowledged = 0;

  async run(): Promise<Violation | null> {
    const { clock, hosts, random } = this;
    this.startHosts();
    this.call();
    const order = random.sample(hosts, hosts.length);
    const beginCopies = (): void => {
      // A founder that is down at the founding copies a peer's state, and is then no independent witness of a log (S12).
      if (hosts.some(({ history }) => history.length === 0)) return clock.after(COPY_EVERY_MS, beginCopies);
      for (const [i, host] of order.entries()) clock.after(i * COPY_EVERY_MS, () => this.copy(host));
      clock.after(hosts.length * COPY_EVERY_MS, () => this.restore(order.at(-1) as RestoredHost));
    };
    clock.at(FIRST_COPY_MS, beginCopies);
    while (this.violation === null && this.serving.size < hosts.length && this.step()) {
      await new Promise((resolve) => nextTick(resolve));
      this.network.flush();
      if (hosts.some((host) => host.hasFoundNoMajority))
        return (
          this.violation ??
          (this.hasMajorityOfLogs
            ? liveness('S12', 'the replicas stop, although two have the same log')
            : null)
        );
    }
    if (this.serving.size < hosts.length)
      this.violation ??= liveness('recovery', 'a restored replica serves nothing');
    return this.violation;
  }

  requestMembers(): void {}

  private get hasMajorityOfLogs(): boolean {
    const agree = (a: RestoredHost, b: RestoredHost): boolean =>
      [...a.applied].every(([slot, hash]) => (b.applied.get(slot) ?? hash) === hash);
    return this.hosts.some((a) => this.hosts.some((b) => a !== b && agree(a, b)));
  }

  protected createHost(id: ReplicaId, number: number): RestoredHost {
    return new RestoredHost(id, this, number);
  }

  private copy(host: RestoredHost): void {
    host.crash('all');
    this.copies.set(host, {
      memory: host.disk.memory.copy(),
      history: [...host.history],
      applied: new Map(host.applied),
    });
  }

  private restore(newest: RestoredHost): void {
    this.protocol.isSuspended = true;
    this.isRestored = true;
    for (const [host, { memory, history, applied }] of this.copies) {
      host.crash('all');
      host.disk.memory = memory;
      host.history = history;
      host.applied = applied;
    }
    newest.downFaults += 1;
    const commandsMin = this.random.pick([1, 3, 40]);
    const startNewest = (): void => {
      if (this.acknowledged < commandsMin) return this.clock.after(CALL_EVERY_MS, startNewest);
      newest.downFaults -= 1;
      newest.start();
    };
    startNewest();
  }

  /** Submits a command or reads, at any replica. */
  private call(): void {
    const { random, isRestored } = this;
    const host = random.pick(this.hosts);
    const { replica, history } = host;
    const read = (): readonly number[] => [...history];
    const calls = {
      submit: () =>
        replica?.submit(++this.commands).then(() => void (this.acknowledged += Number(isRestored))),
      read: () =>
        replica?.read(read).then((seen) => isRestored && this.guard(() => this.onServed(host, seen))),
    };
    host.deliver(() => void calls[random.pick(['submit', 'read'])]()?.catch(() => undefined));
    this.clock.after(random.exponential(CALL_EVERY_MS), () => this.call());
  }

  private onServed(host: RestoredHost, history: readonly number[]): void {
    const { seen } = this;
    const index = history.findIndex((command, at) => at < seen.length && command !== seen[at]);
    if (index >= 0)
      throw safety('S12', `${host.name} serves another command at index ${index + 1} than others have`);
    if (history.length > seen.length) this.seen = history;
    if (this.acknowledged > 0) this.serving.add(host);
  }
}

/** Returns the violation, if there is one, and the trace. */
export async function runRestoredDirectories(
  seed: number,
  options: RunOptions = {},
): Promise<{ readonly violation: Violation | null; readonly trace: readonly string[] }> {
  const random = new Random(seed, 'plan');
  const plan: Plan = {
    ...drawShape(random, 3, random),
    seed,
    scenario: 'restored-directories',
    tickMs: 50,
    heartbeatMs: 100,
    electionTimeoutMs: 400,
    // A log that is truncated beyond the end of the others' has nothing left to compare with them (S12).
    snapshotSlots: 10_000,
    // Calls do not wait for each other. With one command in a slot, they would overload a cluster on a slow network.
    batchCommands: 4096,
    faultsEndMs: END_MS,
    endMs: END_MS,
    clients: [],
    faults: [],
    operations: [],
  };
  const world = new RestoredWorld(plan, machinePeerCodec, options);
  return { violation: await world.run(), trace: world.eventLog.lines };
}
