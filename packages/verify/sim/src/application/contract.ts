/**
 * Tests the clauses of a machine's contract one at a time, with the commands of a run, on additional replicas outside
 * the cluster. Each test relies only on the clauses before it, so the first that fails names the cause. They also find
 * mistakes that the run's faults happened not to expose.
 */
import { CheckedMachine, type Checks, REFERENCE_NAME } from './checked-machine.js';
import { Mistake } from './mistake.js';

/** A machine at index `from` restores the snapshot of index `to`. */
export interface Restore {
  readonly from: number;
  readonly to: number;
}

export interface Diagnosis {
  readonly mistake: Mistake;
  /** Empty if the mistake speaks for itself. */
  readonly cause: string;
}

const CAUSES = {
  determinism:
    'apply() is not deterministic. It must not depend on Date.now(), Math.random(), or variables that machines share. Use `timeMs` of its second argument, and put random values into the command.',
  readOnly: 'snapshot() changes the state.',
  completeness:
    'a field is missing from the snapshot, or restore() does not bring it back as it was. Note that restore() may get the bytes in other chunks.',
  isolation:
    'the snapshot sees later commands. snapshot() must capture the state when it is called, because its chunks are read while apply() goes on. The body of a generator function runs too late, and a shallow copy shares its objects.',
  replacement: 'restore() keeps old state. It must replace the whole state, not add to it.',
} as const;

const HASH_CAUSE =
  'hash() depends on more than the state, such as the order of insertion, or a field that restore() does not bring back.';

export class ContractTest {
  private readonly checks: Checks;
  private readonly lastIndex: number;
  private clause: keyof typeof CAUSES = 'determinism';

  /** The additional replicas are numbered after `lastReplicaId`. */
  constructor(
    checks: Checks,
    private lastReplicaId: number,
  ) {
    this.checks = { ...checks, snapshots: new Map() };
    this.lastIndex = checks.reference.commands.length;
  }

  /** Tries the given restores, and one at random. */
  async run(suspects: readonly Restore[]): Promise<Diagnosis | null> {
    const {
      lastIndex,
      checks: { random },
    } = this;
    if (lastIndex === 0) return null;
    // An early snapshot lacks most keys, even if no command ever deletes one.
    const to = random.integer(1, random.pick([Math.min(3, lastIndex), lastIndex]));
    try {
      await this.testDeterminism();
      for (const restore of [...suspects, { from: lastIndex, to }])
        if (restore.to > 0) await this.testSnapshot(restore);
      return null;
    } catch (mistake) {
      if (!(mistake instanceof Mistake)) throw mistake;
      // The states are equal, or another check would have failed first.
      if (mistake.rule === 'hash') return { mistake, cause: HASH_CAUSE };
      const failsAnyway = this.clause === 'determinism' && ['invariant', 'call'].includes(mistake.rule);
      return { mistake, cause: failsAnyway ? '' : CAUSES[this.clause] };
    }
  }

  private async testDeterminism(): Promise<void> {
    const { checks, lastIndex } = this;
    const replica = await this.replicaAt(lastIndex);
    await new CheckedMachine(
      REFERENCE_NAME,
      { machine: checks.reference.machine, index: lastIndex },
      checks,
    ).snapshot()();
    await replica.snapshot()();
  }

  private async testSnapshot({ from, to }: Restore): Promise<void> {
    this.clause = 'determinism';
    const source = await this.replicaAt(to);
    const bytes = await source.snapshot()();

    this.clause = 'readOnly';
    source.checkState();

    this.clause = 'completeness';
    await this.restoreAndContinue(await this.replicaAt(0), bytes, to);

    this.clause = 'isolation';
    const readLate = source.snapshot();
    let lateBytes: Buffer;
    try {
      source.applyThrough(this.lastIndex);
    } finally {
      // An unread stream must not outlive its machine's files.
      lateBytes = await readLate();
    }
    if (!lateBytes.equals(bytes)) await this.restoreAndContinue(await this.replicaAt(0), lateBytes, to);

    this.clause = 'replacement';
    await this.restoreAndContinue(from === source.index ? source : await this.replicaAt(from), bytes, to);
  }

  private async restoreAndContinue(replica: CheckedMachine, bytes: Buffer, index: number): Promise<void> {
    await replica.restore(bytes, { index, version: this.checks.reference.at(index).context.version });
    await replica.snapshot()();
    replica.applyThrough(this.lastIndex);
  }

  private async replicaAt(index: number): Promise<CheckedMachine> {
    this.lastReplicaId += 1;
    const replica = new CheckedMachine(
      `replica ${this.lastReplicaId}`,
      await this.checks.pool.open(),
      this.checks,
    );
    replica.applyThrough(index);
    return replica;
  }
}
