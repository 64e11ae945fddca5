/**
 * Verifies the parts of a data directory at a start, for as long as it takes.
 *
 * Rule: only what was read and found wrong is damage. A check that was silent, or ended early, proves nothing: the
 *   disk may come back later than the machine, and LevelDB also ends its process when it gets no thread. Then our own
 *   code reads the files. If it finds nothing wrong either, the check begins again.
 * Why it matters: a replica that sets its log aside has lost its vote. The disks of several may wait at the same time.
 */
import type { StorePart, Verdict } from '../directory/directory-disk.js';
import type { StoreErrorKind } from '../../errors.js';

/** A line that a check prints. With a kind it is a verdict. */
export interface Report {
  readonly part?: StorePart;
  readonly kind?: 'ok' | StoreErrorKind;
  readonly reason?: string;
}

export interface Check {
  readonly reports: readonly Report[];
  readonly wasSilent: boolean;
  /** How it ended before its end; empty if it did not. */
  readonly how: string;
}

export interface Checks {
  /** How long a check may be silent at first. */
  readonly silentMsMax: number;
  /**
   * Runs a check. `files`: without LevelDB. It then finds damage, but cannot say that all is well.
   * @throws DirectoryError locked; StoreError: the disk refused for another reason than damage
   */
  run(parts: readonly StorePart[], how: 'whole' | 'files', silentMsMax: number): Promise<Check>;
  pause(ms: number): Promise<void>;
  onWait(reason: string): void;
}

const PAUSE_MS = 1_000;
/** The pauses, and the silence that a check may keep, double until they are this many times as long. */
const PATIENCE_MAX = 4;

export class Verification {
  constructor(private readonly checks: Checks) {}

  /** @throws as Checks.run */
  async verdict(parts: readonly StorePart[]): Promise<Verdict> {
    const { checks } = this;
    for (let patience = 1; ; patience = Math.min(2 * patience, PATIENCE_MAX)) {
      const check = await checks.run(parts, 'whole', patience * checks.silentMsMax);
      const verdict = this.judge(parts, check);
      if (verdict !== null) return verdict;
      if (!check.wasSilent) {
        const files = await checks.run(parts, 'files', patience * checks.silentMsMax);
        const found = files.reports.filter(({ kind }) => kind === 'damaged');
        const late = this.judge(parts, { ...check, reports: [...check.reports, ...found] });
        if (late !== null) return late;
      }
      checks.onWait(`the check of the data directory ended early (${check.how})`);
      if (!check.wasSilent) await checks.pause(patience * PAUSE_MS);
    }
  }

  /** Null: the check does not say. */
  judge(parts: readonly StorePart[], { reports }: Check): Verdict | null {
    const damage = { log: null as string | null, state: null as string | null };
    for (const part of parts) {
      const verdict = reports.find((report) => report.part === part && report.kind !== undefined);
      if (verdict === undefined) return null;
      if (verdict.kind === 'damaged') damage[part] = `${part}/: ${verdict.reason ?? 'damaged'}`;
      // Without its log, a state is set aside too, so it need not be checked.
      if (damage.log !== null) break;
    }
    return { logDamage: damage.log, stateDamage: damage.state };
  }
}
