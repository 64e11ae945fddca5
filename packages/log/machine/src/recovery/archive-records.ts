/**
 * Gives archivers the record of each slot, which says which of its commands were rejected.
 *
 * Rule: a record has only agreed outcomes (O1), and a slot waits for them only briefly. A replica that hands out a command
 *   without its outcome *owes* that, and appends it to the log once it is agreed (O5).
 * Why: commands matter more than their outcomes, and an archive never gets a slot twice. As an entry of the log, a late
 *   outcome reaches every archive, from any replica, and without a further command. The tools look for it there (source.ts).
 * Persists: an empty file `owed-from-INDEX`, before such a command is handed out. After a restart, all outcomes from that
 *   index on count as owed. One that is appended twice does no harm.
 */
import type { LogHandle } from '@kvd/log-core';
import type { Slot } from '@kvd/paxos';
import { encodeAs } from '@kvd/protocol';
import { askLeader, isCaughtUp, REQUEST_TIMEOUT_MS } from '../requests.js';
import { lackingIn, slotCodec } from '../command-index/index-records.js';
import { type IndexRange, IndexSet, through } from '../outcomes/index-set.js';
import type { MachineState } from '../state/machine-state.js';
import type { OutcomeAgreement } from '../peers/outcome-agreement.js';
import { type OutcomeRun, rejectionBytesOf } from '../outcomes/outcome-runs.js';
import { entryCodec } from '../wire.js';
import { numberedFiles, writeFile } from '../files/whole-files.js';
import { WorkQueue } from '../waiting.js';

const OWED_PREFIX = 'owed-from-';
const LOOK_UP_MS = 400;
const APPEND_INTERVAL_MS = 250;
/** One entry has at most about this many bytes of rejections, from at most this many reads of the index. */
const LATE_BYTES_MAX = 128 * 1024;
const LATE_READS_MAX = 64;

export class ArchiveRecords {
  /** The commands that an archiver has got without their outcomes. */
  private readonly owed = new IndexSet();
  /** The indexes in the names of the files, in ascending order. Null until they have been listed. */
  private saved: readonly number[] | null = null;
  private readonly changes = new WorkQueue();
  private isWorking = false;
  private ticks = 0;

  constructor(
    private readonly log: LogHandle,
    private readonly state: Pick<
      MachineState,
      'appliedThrough' | 'commands' | 'index' | 'outcomes' | 'ports' | 'queue'
    >,
    private readonly agreement: OutcomeAgreement,
  ) {}

  /** The encoded record of each of these slots that has commands and is indexed. @throws if the disk fails */
  async read(fromSlot: Slot, throughSlot: Slot): Promise<ReadonlyMap<Slot, Uint8Array>> {
    const { state, agreement } = this;
    const range = { previousSlot: fromSlot - 1, slot: Math.min(throughSlot, state.appliedThrough) };
    let records = await state.commands.recordsIn(range);
    const wanted = records.flatMap(lackingIn);
    const last = wanted.at(-1);
    if (last !== undefined) {
      await Promise.all([agreement.settle(last.end - 1), agreement.lookUp(wanted, LOOK_UP_MS)]);
      records = await state.commands.recordsIn(range);
    }
    const lacking = records.flatMap(lackingIn);
    for (const each of lacking) this.owed.add(each);
    if (lacking.length > 0) await this.save();
    return new Map(records.map((applied) => [applied.slot, encodeAs(slotCodec, applied)]));
  }

  tick(): void {
    const { log, state } = this;
    this.ticks += 1;
    if (this.isWorking || this.ticks % log.toTicks(APPEND_INTERVAL_MS) !== 0) return;
    if (this.saved !== null && this.saved.length === 0 && this.owed.end === 0) return;
    if (!isCaughtUp(log) || log.trust.isDisputed) return;
    if (state.appliedThrough < state.ports.log.recovered.chosenThrough) return;
    this.isWorking = true;
    // After a failure, a later tick tries again.
    void this.save()
      .then(() => this.appendLateOutcomes())
      .catch(() => undefined)
      .finally(() => (this.isWorking = false));
  }

  private async appendLateOutcomes(): Promise<void> {
    const { commands, outcomes: ledger, queue, index } = this.state;
    const decided = this.owed
      .rangesIn(through(index))
      .flatMap((range) => ledger.votes.known.absentIn(range))
      .flatMap((range) => ledger.missing.absentIn(range));
    const covered: IndexRange[] = [];
    const late: OutcomeRun[] = [];
    for (const { first, end } of decided)
      for (let next = first; next < end;) {
        if (covered.length === LATE_READS_MAX || rejectionBytesOf(late) >= LATE_BYTES_MAX) break;
        const found = await commands.outcomesIn({ first: next, end });
        const range = found.outcomes.limit({ first: next, end: found.end }, LATE_BYTES_MAX);
        late.push(...found.outcomes.runsIn(range));
        covered.push(range);
        next = range.end;
      }
    // What is decided and still unknown is lost at all members.
    if (queue.isClosed) return;
    if (late.length > 0) {
      const command = encodeAs(entryCodec, { type: 'late-outcomes', outcomes: late });
      const response = await askLeader(this.log, { type: 'mutate', timeoutMs: REQUEST_TIMEOUT_MS, command });
      if (response.type !== 'result' || !response.result) return;
    }
    for (const range of covered) this.owed.delete(range);
  }

  /** Makes the files name the first command that is owed. A full disk must not stop the archiving, so tick() retries a failure. */
  private save(): Promise<void> {
    const { queue, ports } = this.state;
    const update = async (): Promise<void> => {
      if (queue.isClosed) return;
      const saved = this.saved ?? (await numberedFiles(ports.files, OWED_PREFIX)).map(({ number }) => number);
      if (this.saved === null && saved[0] !== undefined) {
        // This process takes over what an earlier one owed.
        const range = { first: saved[0], end: this.state.index + 1 };
        this.owed.add(range);
        void this.agreement.lookUp([range], 0);
      }
      this.saved = saved;
      const wanted = this.owed.head?.first;
      if (wanted !== undefined && !saved.includes(wanted))
        await writeFile(ports.files, OWED_PREFIX + wanted, []);
      for (const index of saved) if (index !== wanted) await ports.files.remove(OWED_PREFIX + index);
      this.saved = wanted === undefined ? [] : [wanted];
    };
    return this.changes.run(update).catch(() => undefined);
  }
}
