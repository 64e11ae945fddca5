/**
 * Records what clients were told about transfers, the counter and scans, for the judge. At the end it asks
 * the cluster about unknown outcomes (`kv.outcome`), which also prevents that they are done later.
 */
import type { OperationName, OperationOutcome } from '@kvd/client';
import type { DataCall, Increment, Transfer } from './calls.js';

/** The outcome of a transaction. */
export type TxnCompletion =
  | {
      readonly outcome: 'ok';
      readonly revision: number;
      /** False when a compare failed and nothing was done. */
      readonly succeeded: boolean;
      /** The results of the additions, in order. */
      readonly sums: readonly string[];
    }
  | {
      readonly outcome: 'fail' | 'unknown';
      readonly error: string;
      /** The name by which the cluster can be asked about it. */
      readonly name?: OperationName;
    };

/** A transaction with an unknown outcome. */
export interface OpenTxn {
  readonly call: Transfer | Increment;
  readonly name: OperationName | null;
  error: string;
}

export interface TransferTold {
  readonly from: string;
  readonly to: string;
  readonly amount: number;
}

export interface AuditTold {
  /** 0 for a scan of the present. */
  readonly revision: number;
  /** The highest revision that any client knew when the scan began. */
  readonly floor: number;
  readonly balances: ReadonlyMap<string, string>;
}

export class Ledger {
  /** Transfers by revision. */
  readonly transfers = new Map<number, TransferTold>();
  /** The results of additions by revision. Null when unknown. */
  readonly increments = new Map<number, string | null>();
  readonly audits: AuditTold[] = [];
  /** The revisions of transfers, in the order of their acknowledgement. */
  readonly known: number[] = [];
  /** Transactions whose outcome is still unknown. */
  open: OpenTxn[] = [];
  /** The number of unknown outcomes, and how many of them turned out to be done. */
  unknown = { transfers: 0, transfersDone: 0, increments: 0, incrementsDone: 0 };
  conflicts = 0;
  refused = 0;
  /** The highest revision of an acknowledged transaction. */
  highest = 0;
  /** What was found to be wrong so far. */
  readonly findings: string[] = [];

  /** Records a transaction. `floor` was `highest` when it began, so its revision must be above that. */
  noteTxn(call: Transfer | Increment, completion: TxnCompletion, floor = 0): void {
    if (completion.outcome === 'ok') {
      this.noteDone(call, completion);
      this.noteOrder(completion, floor);
    } else if (completion.outcome === 'fail') this.refused += 1;
    else {
      this.unknown[call.op === 'add' ? 'increments' : 'transfers'] += 1;
      this.open.push({ call, name: completion.name ?? null, error: completion.error });
    }
  }

  private noteOrder({ succeeded, revision }: { succeeded: boolean; revision: number }, floor: number): void {
    if (!succeeded) return;
    if (revision <= floor)
      this.findings.push(
        `a transaction that began after revision ${floor} was acknowledged took ${revision}`,
      );
    this.highest = Math.max(this.highest, revision);
  }

  noteAudit(audit: AuditTold): void {
    this.audits.push(audit);
  }

  /** Records a refused scan, if it should have been possible. */
  noteRefusedAudit(call: DataCall, error: string): void {
    if (call.op === 'audit' && /KVD_COMPACTED|KVD_FUTURE_REVISION/.test(error))
      this.findings.push(`a scan of the accounts at revision ${call.revision} was refused: ${error}`);
  }

  /** Asks what became of unknown transactions. `ask` throws when the cluster does not answer. */
  async settle(ask: (name: OperationName) => Promise<OperationOutcome>): Promise<void> {
    const settled = await Promise.all(this.open.map((txn) => this.settleOne(txn, ask)));
    this.open = this.open.filter((_, index) => settled[index] !== true);
  }

  private async settleOne(
    txn: OpenTxn,
    ask: (name: OperationName) => Promise<OperationOutcome>,
  ): Promise<boolean> {
    if (txn.name === null) return false;
    try {
      const outcome = await ask(txn.name);
      if (outcome.status === 'never') return true;
      if (outcome.status !== 'applied' || outcome.result.type !== 'txn') return false;
      const { revision, succeeded } = outcome.result;
      this.noteDone(txn.call, { revision, succeeded, sums: [] });
      if (succeeded) this.unknown[txn.call.op === 'add' ? 'incrementsDone' : 'transfersDone'] += 1;
      return true;
    } catch (error) {
      txn.error = error instanceof Error ? error.message : String(error);
      return false;
    }
  }

  private noteDone(
    call: Transfer | Increment,
    { revision, succeeded, sums }: { revision: number; succeeded: boolean; sums: readonly string[] },
  ): void {
    if (!succeeded) {
      this.conflicts += 1;
      return;
    }
    const told: ReadonlyMap<number, unknown> = call.op === 'add' ? this.increments : this.transfers;
    if (told.has(revision))
      this.findings.push(`two transactions were told that they took revision ${revision}`);
    if (call.op === 'add') this.increments.set(revision, sums[0] ?? null);
    else {
      this.transfers.set(revision, call);
      this.known.push(revision);
    }
  }
}
