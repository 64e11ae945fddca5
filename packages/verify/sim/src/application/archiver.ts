/**
 * An archiver that reads the replicas as log shipping does, but keeps its archive in memory. At the end of a run, the archive
 * must have only true outcomes, and a replay with `skip` must give the machine exactly the other commands that were accepted.
 */
import { isDeepStrictEqual } from 'node:util';
import {
  type Machine,
  type MachineReplica,
  readSourceEntries,
  Rejection,
  replay,
  type SlotSource,
  type SourceSlot,
} from '@kvd/machine';
import type { SlotEntry } from '@kvd/paxos';
import { KvdError, PAGE_BYTES_MAX } from '@kvd/protocol';
import { asPromise, MemoryContent } from '@kvd/storage';
import { safety } from '../checkers/violation.js';
import { Random } from '../run/random.js';
import type { ApplicationContext, ApplicationHost } from './application-host.js';
import type { NumberedCommand } from './command-checker.js';
import { SESSION_IDLE_MS } from './plan.js';
import { VirtualFiles } from './virtual-files.js';

const POLL_MS = 100;

export class Archiver {
  /** From slot 1 on. The archive ends where all logs were truncated too early. */
  private readonly slots: SourceSlot[] = [];
  private reading: { readonly host: ApplicationHost; readonly processNumber: number } | null = null;
  private readonly random: Random;

  constructor(
    private readonly world: ApplicationContext,
    private readonly candidates: () => readonly ApplicationHost[],
  ) {
    this.random = new Random(world.plan.seed, 'archiver');
  }

  poll(): void {
    const { reading, world } = this;
    world.clock.after(POLL_MS, () => this.poll());
    if (reading !== null && reading.host.isUp && reading.host.processNumber === reading.processNumber) return;
    const hosts = this.candidates().filter(({ isUp }) => isUp);
    if (hosts.length === 0) return;
    // A machine that is about to give a wrong outcome is the most dangerous source.
    const host = hosts.find(({ id }) => id === world.plan.wrongOutcome?.replica) ?? this.random.pick(hosts);
    const next = { host, processNumber: host.processNumber };
    this.reading = next;
    const onEnded = (): void => void (this.reading === next && (this.reading = null));
    // After a failure of the disk, the next poll tries again.
    host.deliver(() => void this.read(host.replica).then(onEnded, onEnded));
  }

  private async read(replica: MachineReplica<NumberedCommand> | null): Promise<void> {
    if (replica === null || replica.whyNotArchivable !== null) return;
    const { slots } = replica.log.handle;
    const first = this.slots.length + 1;
    const last = Math.min(replica.recordedThrough, slots.durableChosenThrough);
    if (first > last || first <= slots.deletedThrough || slots.holeThrough(first) !== null) return;
    const entries = await asPromise<SlotEntry[]>((done) => slots.read(first, last, PAGE_BYTES_MAX, done));
    const records = await replica.recordsOf(first, entries.at(-1)?.slot ?? first);
    for (const { slot, value } of entries)
      if (slot === this.slots.length + 1 && slot <= replica.recordedThrough)
        this.slots.push({
          slot,
          value: value.type === 'batch' ? { ...value, bytes: Buffer.from(value.bytes) } : value,
          record: records.get(slot),
        });
  }

  /** @throws Violation */
  async check(): Promise<void> {
    const { plan, checks } = this.world;
    // The tools number the commands as a replica with the default options does.
    if (plan.sessionIdleMs !== SESSION_IDLE_MS) return;
    const isAccepted = (index: number): boolean => checks.reference.at(index).outcome.type !== 'rejected';
    let known: number[] = [];
    for await (const { index, rejected } of readSourceEntries(this.source)) {
      if (rejected === isAccepted(index))
        throw safety('archive', `the archive has rejected: ${rejected} for index ${index}`);
      // A replay can pass only commands with an outcome.
      if (rejected !== undefined) known = known.at(-1) === index - 1 ? [...known, index] : [index];
    }
    if (known.length === 0) return;
    const skipped = this.random.pick(known);
    const lastIndex = known.at(-1) as number;
    const applied = (await this.replayWithout(skipped, lastIndex)).filter((index) => index >= skipped);
    const expected = known.filter((index) => index > skipped && isAccepted(index));
    if (!isDeepStrictEqual(applied, expected))
      throw safety(
        'archive',
        `a replay that skips index ${skipped} applies ${applied.join()}, and not ${expected.join()}`,
      );
  }

  /** Returns the commands that the machine has got. */
  private async replayWithout(skipped: number, lastIndex: number): Promise<readonly number[]> {
    const { reference } = this.world.checks;
    const applied: number[] = [];
    const machine: Machine = {
      version: Number.MAX_SAFE_INTEGER,
      oldestVersion: 1,
      apply: (_command, { index }) => {
        applied.push(index);
        // Without the skipped command, a machine might accept any later one.
        if (index < skipped && reference.at(index).outcome.type === 'rejected')
          throw new Rejection('as before');
      },
      migrations: Object.fromEntries(
        reference.opened.migrations.all.map(({ version }) => [version, () => undefined]),
      ),
      snapshot: () => [],
      restore: () => void applied.splice(0),
    };
    await replay({
      source: this.source,
      backup: null,
      machine,
      target: { type: 'index', index: lastIndex },
      skip: [skipped],
      onApplied: null,
      scratch: new VirtualFiles(
        new MemoryContent(),
        (run) => run(),
        this.random,
        () => true,
      ),
    }).catch((error: unknown) => {
      throw error instanceof KvdError
        ? safety('archive', `a replay of the archive fails: ${error.message}`)
        : error;
    });
    return applied;
  }

  private get source(): SlotSource {
    const { slots } = this;
    return {
      snapshots: [],
      truncatedThrough: 0,
      committedThrough: slots.length,
      completeThroughMs: 0,
      whyIncomplete: null,
      slots: async function* read(fromSlot, throughSlot) {
        yield* slots.slice(fromSlot - 1, throughSlot);
      },
    };
  }
}
