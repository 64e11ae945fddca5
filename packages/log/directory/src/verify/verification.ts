/**
 * Decides at startup whether the parts of a data directory are damaged. The parts are the Paxos log and the state (the
 * key-value data). A check is one attempt to read them, normally in a child process; checks are repeated until there is
 * a verdict. A replica quarantines a damaged log: it moves the files aside and starts with an empty one.
 *
 * Rule: only data that was read and found wrong counts as damage. A check that timed out or exited early proves
 *   nothing: the disk may come back later than the machine, and LevelDB also aborts when it cannot create a thread. In
 *   that case kvd reads the files without LevelDB. If that finds nothing wrong either, the check is retried.
 * Why it matters: a replica that quarantines its log has forgotten its promises, and may no longer vote. The disks of
 *   several replicas may be unresponsive at the same time.
 */
import type { StorePart, VerificationResult } from '../directory-disk.js';
import type { StoreErrorKind } from '@kvd/storage';

/** A line that a check prints. A line with a `kind` is a verdict. */
export interface PartCheckReport {
  readonly part?: StorePart;
  readonly kind?: 'ok' | StoreErrorKind;
  readonly reason?: string;
}

export interface CheckOutcome {
  readonly reports: readonly PartCheckReport[];
  readonly timedOut: boolean;
  /** Why the check ended early; empty if it ran to completion. */
  readonly reason: string;
}

export interface CheckRunner {
  /** Initial inactivity timeout of a check. */
  readonly inactivityTimeoutMs: number;
  /**
   * Runs a check. `whole` is the complete check. In `files` mode it runs without LevelDB, and can then find damage but
   * cannot confirm that the data is intact.
   * @throws DirectoryError locked; StoreError: the disk failed for a reason other than damage
   */
  run(
    parts: readonly StorePart[],
    mode: 'whole' | 'files',
    inactivityTimeoutMs: number,
  ): Promise<CheckOutcome>;
  pause(ms: number): Promise<void>;
  onWait(reason: string): void;
}

const PAUSE_MS = 1_000;
/** Exponential backoff: the retry delay and the inactivity timeout double, up to this factor. */
const BACKOFF_FACTOR_MAX = 4;

export class Verification {
  constructor(private readonly runner: CheckRunner) {}

  /** @throws the same errors as CheckRunner.run */
  async run(parts: readonly StorePart[]): Promise<VerificationResult> {
    const { runner } = this;
    for (let backoffFactor = 1; ; backoffFactor = Math.min(2 * backoffFactor, BACKOFF_FACTOR_MAX)) {
      const check = await runner.run(parts, 'whole', backoffFactor * runner.inactivityTimeoutMs);
      const verdict = this.verdictOf(parts, check);
      if (verdict !== null) return verdict;
      if (!check.timedOut) {
        // The check exited early, perhaps because LevelDB crashed on a corrupt file. Read the files without LevelDB.
        // That can only prove damage, so its `ok` reports are ignored.
        const files = await runner.run(parts, 'files', backoffFactor * runner.inactivityTimeoutMs);
        const found = files.reports.filter(({ kind }) => kind === 'damaged');
        const fileVerdict = this.verdictOf(parts, { ...check, reports: [...check.reports, ...found] });
        if (fileVerdict !== null) return fileVerdict;
      }
      runner.onWait(`the check of the data directory ended early (${check.reason})`);
      if (!check.timedOut) await runner.pause(backoffFactor * PAUSE_MS);
    }
  }

  /** Null if the check is inconclusive. */
  verdictOf(parts: readonly StorePart[], { reports }: CheckOutcome): VerificationResult | null {
    const damage = { log: null as string | null, state: null as string | null };
    for (const part of parts) {
      const verdict = reports.find((report) => report.part === part && report.kind !== undefined);
      if (verdict === undefined) return null;
      if (verdict.kind === 'damaged') damage[part] = `${part}/: ${verdict.reason ?? 'damaged'}`;
      // If the log is damaged, the state is quarantined too, so it need not be checked.
      if (damage.log !== null) break;
    }
    return { logDamage: damage.log, stateDamage: damage.state };
  }
}
