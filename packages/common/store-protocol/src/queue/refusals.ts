/** Words the refusals of a retry, and finds the commands that the operator can type instead (rule R3). No I/O. */
import type { KvdError } from '@kvd/protocol';
import { remainingSuccessesIn, undoneIn, unrepeatableCallsIn, withOuterSteps } from './effects.js';
import { type ListedEvent, listEvents, type StoredHistory, type StoredWait } from './event-history.js';
import type { Statements } from './key-renewal.js';
import type { JobName } from './relatives.js';
import { cancelRequestIn, isRequestUnanswered, pendingRetryOf, refusal } from './reopen.js';
import { callEventOf, callsNamedBy } from './step-records.js';
import { CANCEL_REQUEST } from './waits.js';

const NAMES_SHOWN_MAX = 5;
/** Stands for the step that only the author of the handler can name. */
const UNKNOWN_STEP = 'STEP';

interface Choice extends Partial<Statements> {
  readonly from?: string;
  readonly revokes?: boolean;
  readonly isForced?: boolean;
}

/** A job that would fail again, and what it needs instead. */
export interface Obstacle {
  readonly job: JobName;
  readonly problem: string;
  readonly remedy: string;
  readonly choices: readonly Choice[];
  /** True if somebody has canceled or deleted a job on purpose. */
  readonly isDeliberate: boolean;
}

/** The order of a job's outcomes, and which of them undo which. */
export class Timeline {
  readonly events: readonly ListedEvent[];
  private readonly positions: ReadonlyMap<string, number>;
  /** For each step with `undoes`, its position and those of the calls that it names. */
  private readonly groups: readonly (readonly number[])[];

  constructor(private readonly history: StoredHistory) {
    this.events = listEvents(history);
    this.positions = new Map(this.events.map(({ name }, index) => [name, index]));
    this.groups = this.events.flatMap(({ entry: { step } }, index) => {
      const named = step === undefined ? [] : callsNamedBy(step);
      const mayHaveUndone = named.length > 0 || (step && callEventOf(step)?.hasUnknownName);
      return mayHaveUndone ? [[index, ...named.map((id) => this.positionOf(id))]] : [];
    });
  }

  positionOf(id: string): number {
    const outcome = withOuterSteps(id).findLast((each) => this.positions.has(each));
    return this.positions.get(outcome ?? id) ?? Infinity;
  }

  /** The latest `from` that repeats these calls, and separates no step from what it undoes. */
  startFor(names: readonly string[]): string | undefined {
    let start = names.reduce((first, name) => Math.min(first, this.positions.get(name) ?? first), Infinity);
    for (let former = Infinity; start < former;) {
      former = start;
      for (const group of this.groups) if (Math.max(...group) >= start) start = Math.min(start, ...group);
    }
    return this.events[start]?.name;
  }

  /** The calls that the operator's retry would repeat, or would pass over. */
  get ending(): string[] {
    const { forced, reactions = [], steps = [], waits = [] } = pendingRetryOf(this.history) ?? {};
    return [...reactions, ...steps, ...waits, ...(forced?.steps ?? []), ...(forced?.waits ?? [])];
  }

  /** True if a step with `undoes` has run since the job began to fail. */
  get hasUndoneAnything(): boolean {
    const start = this.positionOf(this.startFor(this.ending) ?? '');
    return this.groups.some(([position = 0]) => position >= start);
  }

  /** True if every call that may have compensated has said what it undoes. */
  get declaresAll(): boolean {
    const declares = (name: string): boolean => {
      const step = this.events[this.positionOf(name)]?.entry.step;
      const { undoes, hasUnknownName } = (step && callEventOf(step)) ?? {};
      // A name that matches no call is misspelled, or its call was not reached. If every success is undone, it does not matter which.
      return undoes !== undefined && (!hasUnknownName || remainingSuccessesIn(this.history).length === 0);
    };
    const compensations = possibleCompensationsOf(this.history);
    return compensations === undefined || (compensations.length > 0 && compensations.every(declares));
  }
}

/** For a job that has compensated, was canceled, or has thrown an error of its own. `wanted` is the earliest step that the operator has named. */
export function mustGoBack(job: JobName, history: StoredHistory, wanted?: string): Obstacle {
  const timeline = new Timeline(history);
  const request = cancelRequestIn(history);
  const reactions = possibleCompensationsOf(history) ?? [];
  const calls = [CANCEL_REQUEST, ...(isRequestUnanswered(history) ? [] : [...timeline.ending, ...reactions])];
  const start = timeline.startFor(wanted === undefined ? calls : [wanted, ...calls]);
  const isNamed = wanted !== undefined && wanted !== CANCEL_REQUEST;
  const knownStart = isNamed || timeline.declaresAll ? start : undefined;
  const isForced = isNamed && knownStart === CANCEL_REQUEST && !timeline.declaresAll;
  const from = knownStart ?? UNKNOWN_STEP;
  const revokes = request !== undefined && from !== CANCEL_REQUEST;
  const mayForce = request === undefined && wanted === undefined && !timeline.hasUndoneAnything;
  const isOwnError = request === undefined && reactions.length === 0;
  const subject = reactions.length === 0 ? 'its compensations' : listOf(reactions);
  const unknown = isOwnError
    ? 'the first step or wait that is to run again'
    : `the earliest step that ${subject} ${reactions.length === 1 ? 'has' : 'have'} undone`;
  const problem = isOwnError
    ? 'has thrown an error of its own, which the same code would throw again'
    : `ran ${subject} after its failure, which may have undone earlier steps`;
  return {
    job,
    problem:
      request !== undefined && (!request.afterFailure || reactions.length === 0) ? 'was canceled' : problem,
    remedy:
      `with 'from' set to ${knownStart === undefined ? unknown : `'${knownStart}'`}` +
      (revokes ? `, and set 'revoke' to '${CANCEL_REQUEST}'` : '') +
      (mayForce
        ? `, or with 'force' if ${isOwnError ? 'the handler has been corrected' : 'nothing was undone'}`
        : '') +
      unrepeatableNote(timeline, history, knownStart),
    choices: [
      { from, revokes, isForced, standing: standingFrom(timeline, history, knownStart) },
      ...(mayForce ? [{ isForced: true }] : []),
    ],
    isDeliberate: request?.direct === true,
  };
}

/** The steps from this one on that have succeeded, and that nothing has undone. Under new keys, their effects would happen twice. */
function standingFrom(timeline: Timeline, history: StoredHistory, from: string | undefined): string[] {
  if (!timeline.declaresAll || (from === CANCEL_REQUEST && isRequestUnanswered(history))) return [];
  const named = new Set(history.steps.flatMap(callsNamedBy));
  const unnamed = new Set(remainingSuccessesIn(history)).difference(named);
  const later = timeline.events.slice(timeline.positionOf(from ?? ''));
  return later.flatMap(({ name, entry }) =>
    entry.step?.event?.type === 'step' && unnamed.has(name) ? name : [],
  );
}

/** Names the children and transactions from this call on that have succeeded, and that nothing has undone. */
function unrepeatableNote(timeline: Timeline, history: StoredHistory, from: string | undefined): string {
  if (from === undefined || (from === CANCEL_REQUEST && isRequestUnanswered(history))) return '';
  const undone = undoneIn(history);
  const calls = unrepeatableCallsIn(history).filter(
    (id) => !undone.has(id) && timeline.positionOf(id) >= timeline.positionOf(from),
  );
  return undoFirst(calls);
}

function undoFirst(calls: readonly string[]): string {
  return calls.length === 0
    ? ''
    : `. With 'from', any effect of ${listOf(calls)} happens again, so undo that first`;
}

/** Undefined if the job has undone nothing. The list is empty if it may have, but its record names no call. */
export function possibleCompensationsOf(history: StoredHistory): readonly string[] | undefined {
  const retry = pendingRetryOf(history);
  if (retry?.needsFrom) return retry.reactions;
  if (isRequestUnanswered(history)) return undefined;
  const sequence = cancelRequestIn(history)?.sequence ?? Infinity;
  const events = history.steps.flatMap((step) => callEventOf(step) ?? []);
  const named = new Set(history.steps.flatMap(callsNamedBy));
  const later = events.filter(
    ({ call, after }) => after >= sequence && !call.startsWith('kvd:') && !named.has(call),
  );
  return later.length === 0 ? undefined : [...new Set(later.map(({ call }) => call))];
}

/** Rule J21. The calls in `gone` cannot be `standing`. */
export function needsStatements(
  { job, history }: { readonly job: JobName; readonly history: StoredHistory },
  retry: Choice & Statements,
  calls: readonly string[],
  gone: readonly string[],
): Obstacle {
  const replaced = calls.filter((name) => gone.includes(name));
  const others = calls.filter((name) => !gone.includes(name));
  return {
    job,
    problem: `would repeat ${listOf(calls)}, whose effect may or may not stand, because ${causeOfDoubt(history, calls)}`,
    remedy:
      "with each of those in 'undone' if its effect is gone, so that it gets a new idempotency key, " +
      "or in 'standing' if its effect stands or never happened, so that it keeps its key" +
      (calls.length > 1
        ? ". A compensation belongs in 'undone' together with the call that it has undone"
        : '') +
      undoFirst(replaced),
    choices: [
      { ...retry, undone: [...retry.undone, ...calls] },
      ...(others.length === 0
        ? []
        : [{ ...retry, undone: [...retry.undone, ...replaced], standing: [...retry.standing, ...others] }]),
    ],
    isDeliberate: false,
  };
}

export function causeOfDoubt({ steps }: StoredHistory, calls: readonly string[]): string {
  const latest = new Map(steps.map(callEventOf).map((event) => [event?.call, event]));
  const running = calls.filter((id) => latest.get(id)?.isRunning);
  if (running.length === 0) return "no step with 'undoes' has undone it";
  return `${listOf(running)} had timed out and was still running. That request may yet have its effect, so first make sure that it has ended`;
}

export function childIsGone(job: JobName, history: StoredHistory, { name }: StoredWait): Obstacle {
  const timeline = new Timeline(history);
  const standing = standingFrom(timeline, history, name);
  return {
    job,
    problem: `has called a child in '${name}' that no longer exists, and a new one would repeat its effects`,
    remedy: `with 'from' set to '${name}', and that in 'undone' if those effects are gone${unrepeatableNote(timeline, history, name)}`,
    choices: [{ from: name, undone: [name], standing }],
    isDeliberate: true,
  };
}

export function listOf(names: readonly string[]): string {
  const shown = names.slice(0, NAMES_SHOWN_MAX).map((name) => `'${name}'`);
  return shown.join(', ') + (names.length > shown.length ? ' and others' : '');
}

function commandFor(
  { queue, id }: JobName,
  { from, revokes, isForced, undone = [], standing = [] }: Choice,
): string {
  const quote = (word: string): string =>
    /^[\w.:/@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
  const option = (name: string, value: string): string =>
    `--${name}${value.startsWith('-') ? '=' : ' '}${quote(value)}`;
  return [
    `kvctl queue retry ${quote(queue)} ${quote(id)}`,
    ...(from === undefined ? [] : [option('from', from)]),
    ...(revokes && from !== CANCEL_REQUEST ? [option('revoke', CANCEL_REQUEST)] : []),
    ...(isForced ? ['--force'] : []),
    ...undone.map((name) => option('undone', name)),
    ...standing.map((name) => option('standing', name)),
  ].join(' ');
}

export function refusalFor(retried: JobName, { job, problem, remedy, choices }: Obstacle): KvdError {
  const text =
    job === retried
      ? `job '${job.id}' ${problem}. Nothing was done. To run it again, retry it ${remedy}`
      : `job '${retried.id}' cannot go on, because job '${job.id}' of queue '${job.queue}' ${problem}. Nothing was done. First retry that job ${remedy}`;
  return refusal(`${text}:${choices.map((choice) => `\n  ${commandFor(job, choice)}`).join('')}`);
}
