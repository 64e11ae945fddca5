/**
 * Records the results that the clients of a drill (a fault-injection test) received for transfers between bank
 * accounts, increments of a counter (`add`), and scans of all accounts (audits). invariant-checker.ts later compares
 * them with the cluster's history.
 *
 * A transaction's outcome is unknown (indeterminate) if its client got no definite answer. At the end, the ledger asks
 * the cluster for these outcomes (`kv.outcome`). Asking also prevents a transaction that has not been applied from
 * being applied later.
 */
import type { Completion } from '@kvd/checker';
import type { OperationName, OperationOutcome } from '@kvd/client';
import type { Transfer, TxnCall } from '../load/workload.js';

export interface OperationFailure {
  /** `fail`: definitely not applied. `unknown`: may or may not have been applied. */
  readonly outcome: 'fail' | 'unknown';
  readonly error: string;
  /** The operation id or idempotency key under which its outcome can be queried. */
  readonly name?: OperationName | undefined;
}

interface AppliedTxn {
  readonly revision: number;
  /** False when a compare failed and nothing was done. */
  readonly succeeded: boolean;
  /** The key's new value after the transaction's first `add` operation, if that is known. */
  readonly sum?: string | undefined;
}

export type TxnCompletion = (AppliedTxn & { readonly outcome: 'ok' }) | OperationFailure;

/** The result of an audit: a scan of all bank accounts. */
export interface AuditResult {
  /** The revision at which the scan read, or 0 if it read the current state. */
  readonly revision: number;
  /** The highest revision acknowledged to any client when the scan began. A current scan must not be older. */
  readonly floor: number;
  readonly balances: ReadonlyMap<string, string>;
}

/** The transactions of one kind. */
class TxnTally<Result> {
  /** The transactions that were applied, by revision. */
  readonly done = new Map<number, Result>();
  /** How many ended with an unknown outcome for their client. */
  unknown = 0;
  /** How many of the `unknown` ones turned out to be applied. */
  unknownDone = 0;
  /** How many of the `unknown` ones are still unresolved. */
  open = 0;
}

export class Ledger {
  readonly tallies = { transfer: new TxnTally<Transfer>(), add: new TxnTally<AppliedTxn>() };
  readonly audits: AuditResult[] = [];
  /** The revisions of transfers, in the order in which they were acknowledged. */
  readonly transferRevisions: number[] = [];
  /** The number of transactions whose comparison was false. */
  conflicts = 0;
  /** The number of transactions that failed and were definitely not applied. */
  refused = 0;
  /** The highest revision of an acknowledged transaction. */
  highestRevision = 0;
  /** The violations found so far. */
  readonly findings: string[] = [];
  /** The transactions with an unknown outcome that can be queried from the cluster. */
  private readonly unresolved = new Map<OperationName, TxnCall>();

  /** Records a transaction. If it was applied, its revision must be above `highestRevisionAtStart`. */
  recordTxn(call: TxnCall, completion: TxnCompletion, highestRevisionAtStart = 0): void {
    if (completion.outcome === 'ok') {
      if (!this.recordApplied(call, completion)) return;
      const { revision } = completion;
      if (revision <= highestRevisionAtStart)
        this.findings.push(
          `a transaction that began after revision ${highestRevisionAtStart} was acknowledged took revision ${revision}`,
        );
      this.highestRevision = Math.max(this.highestRevision, revision);
    } else if (completion.outcome === 'fail') this.refused += 1;
    else {
      const tally = this.tallies[call.op];
      tally.unknown += 1;
      tally.open += 1;
      if (completion.name !== undefined) this.unresolved.set(completion.name, call);
    }
  }

  /**
   * Records a successful scan of the accounts. Reports a violation if the scan failed with KVD_COMPACTED or
   * KVD_FUTURE_REVISION, because drills never compact and scan only at revisions that exist.
   */
  recordAudit(revision: number, scan: Completion, highestRevisionAtStart: number): void {
    if (scan.outcome === 'ok')
      this.audits.push({
        revision,
        floor: highestRevisionAtStart,
        balances: new Map(scan.entries?.map(({ key, value }) => [key, value])),
      });
    else if (/KVD_COMPACTED|KVD_FUTURE_REVISION/.test(scan.error ?? ''))
      this.findings.push(`a scan of the accounts at revision ${revision} was refused: ${scan.error}`);
  }

  /** Resolves the transactions with an unknown outcome. If the query throws, the outcome stays unknown. */
  async resolveUnknown(
    queryOutcome: (operationName: OperationName) => Promise<OperationOutcome>,
  ): Promise<void> {
    await Promise.allSettled(
      [...this.unresolved].map(async ([operationName, call]) => {
        const tally = this.tallies[call.op];
        const outcome = await queryOutcome(operationName);
        // `never` means definitely not applied. Any other status but `applied` leaves the outcome unknown.
        if (outcome.status === 'applied' && outcome.result.type === 'txn') {
          if (this.recordApplied(call, outcome.result)) tally.unknownDone += 1;
        } else if (outcome.status !== 'never') return;
        tally.open -= 1;
      }),
    );
  }

  /** Records a transaction that the cluster executed. Returns false if its compare failed, so that it did nothing. */
  private recordApplied(call: TxnCall, result: AppliedTxn): boolean {
    const { revision, succeeded } = result;
    if (!succeeded) {
      this.conflicts += 1;
      return false;
    }
    if (this.tallies[call.op].done.has(revision))
      this.findings.push(`two transactions were acknowledged with revision ${revision}`);
    if (call.op === 'add') this.tallies.add.done.set(revision, result);
    else {
      this.tallies.transfer.done.set(revision, call);
      this.transferRevisions.push(revision);
    }
    return true;
  }
}
