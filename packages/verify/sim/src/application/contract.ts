/**
 * Tests the clauses of a machine's contract one at a time, with the commands of a run, on additional replicas outside
 * the cluster. Each test relies only on the clauses before it, so the first that fails names the cause. They also find
 * mistakes that the run's faults happened not to expose.
 */
import { decodeValue } from '@kvd/machine';
import { CheckedMachine, type Checks, REFERENCE_NAME } from './checked-machine.js';
import { differingPaths, type Fields, show } from './fields.js';
import { Mistake } from './mistake.js';
import { excerptOf, isEqualApartFromOrder } from './snapshot-bytes.js';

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
    'apply() is not deterministic, or a migration is not. It must not depend on Date.now(), Math.random(), or variables that machines share. Use `timeMs` of its second argument, and put random values into the command.',
  readOnly: 'snapshot() changes the state.',
  completeness:
    'a field is missing from the snapshot, or restore() does not bring it back as it was. Note that restore() may get the bytes in other chunks, and must await all of its work.',
  isolation:
    'the snapshot sees later commands. snapshot() must capture the state when it is called, because its chunks are read while apply() goes on. The body of a generator function runs too late, and a shallow copy shares its objects.',
  replacement: 'restore() keeps old state. It must replace the whole state, not add to it.',
  rejection:
    'apply() changes the state before it throws a Rejection. Its caller is told that the command was refused, so make every check before the first change.',
} as const;

const HASH_CAUSE =
  'hash() depends on more than the state, such as the order of insertion, or a field that restore() does not bring back.';

/** All that can be seen of a state. */
interface Observation {
  readonly fields: Fields;
  readonly hash: string | null;
  /** Null if snapshots may rightly differ. */
  readonly snapshot: Buffer | null;
}

export class ContractTest {
  private readonly checks: Checks;
  /** The last program begins with the state after this command. */
  private readonly firstIndex: number;
  private readonly lastIndex: number;
  private clause: keyof typeof CAUSES = 'determinism';

  /** The additional replicas are numbered after `lastReplicaId`. */
  constructor(
    checks: Checks,
    private lastReplicaId: number,
  ) {
    this.checks = { ...checks, snapshots: new Map() };
    this.firstIndex = checks.reference.handover?.position.index ?? 0;
    this.lastIndex = checks.reference.commands.length;
  }

  /** Tries the given restores, and one at random. */
  async run(suspects: readonly Restore[]): Promise<Diagnosis | null> {
    const {
      firstIndex,
      lastIndex,
      checks: { random },
    } = this;
    if (lastIndex === firstIndex) return null;
    // An early snapshot lacks most keys, even if no command ever deletes one.
    const to = random.integer(firstIndex + 1, random.pick([Math.min(firstIndex + 3, lastIndex), lastIndex]));
    try {
      await this.testDeterminism();
      for (const restore of [...suspects, { from: lastIndex, to }])
        if (restore.to > firstIndex) await this.testSnapshot(restore);
      await this.testRejections();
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
      { ...checks.reference.opened, index: lastIndex },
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

  private async testRejections(): Promise<void> {
    const rejected = this.checks.reference.commands
      .slice(this.firstIndex)
      .filter(({ outcome }) => outcome.type === 'rejected');
    if (rejected.length === 0) return;
    this.clause = 'rejection';
    const replica = await this.replicaAt(0);
    for (const { bytes, context } of rejected) {
      const { index } = context;
      replica.applyThrough(index - 1);
      replica.migrateForNext();
      const before = await this.observe(replica, index - 1);
      replica.applyThrough(index);
      const change = this.changeOf(replica, before, await this.observe(replica, index - 1));
      if (change !== null)
        throw new Mistake(
          'rejection',
          `apply(${show(decodeValue(bytes))}) is rejected at index ${index} on replica ${this.lastReplicaId}, but has changed ${change}`,
        );
    }
  }

  private async observe(replica: CheckedMachine, index: number): Promise<Observation> {
    const { application, reference } = this.checks;
    const { machine, version } = replica;
    // A machine's own storage may have the index of a rejected command.
    const isComparable = application.state === undefined && machine.durableIndex === undefined;
    return {
      fields: reference.fieldsOf(machine, version),
      hash: replica.hashIfKnown({ index, version }),
      snapshot: isComparable ? await replica.snapshot({ index, version })() : null,
    };
  }

  /** Describes what a rejected command has changed, or returns null. A field may record the command's index. */
  private changeOf(
    { machine, index }: CheckedMachine,
    before: Observation,
    after: Observation,
  ): string | null {
    const paths = differingPaths(before.fields, after.fields).filter(
      (path) => !this.checks.reference.isShared(machine, path),
    );
    const path = paths.find((each) => after.fields.get(each) !== index);
    if (path !== undefined)
      return `${path} from ${show(before.fields.get(path))} to ${show(after.fields.get(path))}`;
    if (paths.length > 0) return null;
    if (before.hash !== after.hash) return 'the result of hash()';
    if (
      before.snapshot === null ||
      after.snapshot === null ||
      isEqualApartFromOrder(before.snapshot, after.snapshot)
    )
      return null;
    return `the snapshot\n  before: ${excerptOf(before.snapshot, after.snapshot)}\n  after: ${excerptOf(after.snapshot, before.snapshot)}`;
  }

  private async restoreAndContinue(replica: CheckedMachine, bytes: Buffer, index: number): Promise<void> {
    await replica.restore(bytes, { index, version: this.checks.reference.at(index).context.version });
    await replica.snapshot()();
    replica.applyThrough(this.lastIndex);
  }

  private async replicaAt(index: number): Promise<CheckedMachine> {
    const { pool, reference } = this.checks;
    this.lastReplicaId += 1;
    const replica = new CheckedMachine(
      `replica ${this.lastReplicaId}`,
      await pool.openAt(reference.opened.program, reference.handover),
      this.checks,
    );
    replica.applyThrough(index);
    return replica;
  }
}
