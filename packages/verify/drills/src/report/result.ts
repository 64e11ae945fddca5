/**
 * Defines the result of a drill, a test that injects faults into a real cluster while clients use it (the "load"). The
 * result holds everything that was measured and checked, and the verdict. A "finding" is a detected violation, such as
 * a lost write.
 */
import type { History, HistoryReport } from '@kvd/checker';
import type { DataReport, DataFinding } from '../checks/invariant-checker.js';

/** A fault or other action that the drill applied to the cluster. */
export interface Injection {
  /** Milliseconds since the load began. */
  readonly atMs: number;
  readonly what: string;
}

/** A condition that must hold, and whether it did. */
export interface DrillCheck {
  /** Identifies the check in JSON reports, so it must not be reworded. */
  readonly name: string;
  readonly ok: boolean;
  /** A human-readable description of what was found. */
  readonly detail: string;
}

/** The parameters of one run of a drill. `about` is its one-sentence description. */
export interface DrillSettings {
  readonly name: string;
  readonly about: string;
  readonly replicas: number;
  readonly clients: number;
  readonly seed: number;
  readonly durationMs: number;
}

export interface SkippedDrill extends DrillSettings {
  readonly verdict: 'skipped';
  readonly reason: string;
}

export interface FinishedDrill extends DrillSettings {
  readonly verdict: 'passed' | 'failed';
  /** The time from the start of the load until all clients were served again after the last fault. */
  readonly tookMs: number;
  readonly injections: readonly Injection[];
  /** The longest period in which no operation of any client succeeded, and when that period began. */
  readonly longestGap: { readonly ms: number; readonly atMs: number };
  readonly checks: readonly DrillCheck[];
  /** Every recorded client operation, with its outcome. */
  readonly history: History;
  /** The check of `history`: linearizability, writes that were lost or applied twice, and the order of revisions. */
  readonly report: HistoryReport;
  /**
   * The checks of the rest of the load: transfers between accounts whose total must not change (`bank`), increments of
   * a counter, the events that watchers received, and the revision history that the cluster itself stores.
   */
  readonly data: DataReport;
  /** The number of operations that failed or had an unknown outcome, by error code. */
  readonly errors: ReadonlyMap<string, number>;
  /**
   * The hash of the state that all replicas share at the end. Null if they differ, or if a replica did not
   * respond.
   */
  readonly stateHash: string | null;
  /** The directory that a failed drill leaves for inspection. Null when it passed. */
  readonly scratch: string | null;
}

export type DrillResult = SkippedDrill | FinishedDrill;

/** Builds the object that is printed as a drill's line of JSON output. Scripts rely on its field names. */
export function resultLine(result: DrillResult): Record<string, unknown> {
  const { name, verdict, replicas, clients, seed, durationMs } = result;
  const setting = { drill: name, verdict, replicas, clients, seed, durationMs };
  if (result.verdict === 'skipped') return { ...setting, reason: result.reason };
  const { report, data, longestGap } = result;
  const { linearizability } = report;
  return {
    ...setting,
    tookMs: Math.round(result.tookMs),
    operations: report.operations,
    acknowledged: report.acknowledged,
    refused: report.failed,
    unknown: report.unknown,
    errors: Object.fromEntries(result.errors),
    longestGapMs: Math.round(longestGap.ms),
    longestGapAtMs: Math.round(longestGap.atMs),
    injected: result.injections.map(({ atMs, what }) => ({ atMs: Math.round(atMs), what })),
    linearizable: linearizability.verdict === 'undecided' ? null : linearizability.verdict === 'linearizable',
    violations: linearizability.violations.map(({ key, explanation, operations }) => ({
      key,
      explanation,
      operations: operations.map((index) => result.history.operations[index]),
    })),
    lost: report.lost.count,
    repeated: report.repeated.count + data.repeated,
    revisionsWrong: report.revisions.count,
    revisions: data.revision,
    bank: { ok: hasNoFindings(data, 'bank'), ...data.bank },
    counter: { ok: hasNoFindings(data, 'counter'), ...data.counter },
    watchers: { ok: hasNoFindings(data, 'watchers'), list: data.watchers },
    findings: findingsOf(result),
    stateHash: result.stateHash,
    hashesEqual: result.stateHash !== null,
    checks: result.checks,
    scratch: result.scratch,
  };
}

/** Lists everything that is wrong, except violations of linearizability. */
export function findingsOf({ report, data }: FinishedDrill): string[] {
  const { lost, repeated, revisions } = report;
  return [
    ...[...lost.list, ...repeated.list, ...revisions.list].map(({ explanation }) => explanation),
    ...data.findings.map(({ subject, text }) => `${subject}: ${text}`),
  ];
}

/** Whether the subject `about`, such as the bank, has no findings. Null if the data could not be checked. */
export function hasNoFindings(data: DataReport, about: DataFinding['subject']): boolean | null {
  return data.isChecked ? data.findings.every((finding) => finding.subject !== about) : null;
}
