/**
 * Orders the changes with which a load or a restore copies queues in several transactions (SYSTEM-KEYS.md). A job, a
 * group and a link between jobs each span several keys, and the state machine acts on whichever of them exist.
 *
 * Rule K3: a key that makes the state machine act is written after, or together with, all keys that the action reads.
 * Why safe: a job without a state key does not run, end or expire. So its data, steps and links can arrive first.
 */
import { sortableDigits } from '../journal/journals.js';
import { parseRecordJson } from '../json/json-scan.js';
import { KEY_BYTES_MAX } from '../limits.js';
import { waitKey, waitWithoutValue } from '../queue/waits.js';
import { hasSystemPrefix } from '../system-keyspace.js';

export interface CopiedKey {
  readonly type: 'put' | 'delete';
  readonly key: Uint8Array;
  /** The value that is put or deleted. */
  readonly value: Uint8Array;
}

/** A change of the key `kvd/queue/QUEUE/KIND/REST`. */
interface Change<Item> {
  readonly type: 'put' | 'delete';
  readonly queue: string;
  readonly kind: string;
  readonly rest: string;
  readonly value: Buffer;
  readonly item: Item;
}

const QUEUE_KEY = /^kvd\/queue\/([^/]+)\/([^/]+)\/?(.*)$/s;
/** The kinds of key that together decide a job's state. */
const STATE_KINDS = new Set(['ready', 'later', 'running', 'suspended', 'failed', 'done', 'group']);
const WORKFLOW_KINDS = new Set(['wait', 'signal', 'parent']);
/** The kinds of key that the state machine reads only for a job that has a state. */
const DATA_KINDS = new Set(['job', 'step', 'notes', 'error', 'tries', 'crashes', 'resume']);
/** The beginning of a wait that has ended or was withdrawn. */
const INACTIVE_WAIT = /^\{"(endMs|withdrawn)":/;
const INACTIVE_WAIT_BYTES = 16;

/**
 * Returns the key `job/ID` of the job that this entry belongs to. Null for that key itself, and for keys of no job.
 *
 * Rule K5: the other keys of a job are copied only if its `job/ID` may be.
 * Why: an erasure covers only the keys that hold data. Alone, the others would count as a job that does not exist.
 */
export function owningJobKey({ key, value }: Pick<CopiedKey, 'key' | 'value'>): Uint8Array | null {
  if (!hasSystemPrefix(key)) return null;
  const [, queue = '', kind = '', rest = ''] = QUEUE_KEY.exec(Buffer.from(key).toString()) ?? [];
  const isOfJob = STATE_KINDS.has(kind) || WORKFLOW_KINDS.has(kind) || DATA_KINDS.has(kind);
  if (!isOfJob || kind === 'job') return null;
  const id = jobIdOf({ kind, rest, value: Buffer.from(value.buffer, value.byteOffset, value.length) });
  const jobKey = Buffer.from(`kvd/queue/${queue}/job/${id}`);
  return jobKey.length > KEY_BYTES_MAX ? null : jobKey;
}

/** `Item` is what the caller needs in order to make a change. */
export class QueueCopy<Item> {
  private readonly deferred = new Map<string, Change<Item>>();

  /** Returns false if the change can be made at once. Otherwise keeps `item`, in place of an earlier one for the key. */
  defer({ type, key, value }: CopiedKey, item: Item): boolean {
    if (!hasSystemPrefix(key)) return false;
    const bytes = Buffer.from(key);
    const [, queue = '', kind = '', rest = ''] = QUEUE_KEY.exec(bytes.toString()) ?? [];
    const isDeferred =
      STATE_KINDS.has(kind) ||
      WORKFLOW_KINDS.has(kind) ||
      (type === 'put' ? kind === 'schedule' : kind === 'paused' || DATA_KINDS.has(kind));
    if (!isDeferred) return false;
    const view = Buffer.from(value.buffer, value.byteOffset, value.length);
    this.deferred.set(bytes.toString('latin1'), { type, queue, kind, rest, value: view, item });
    return true;
  }

  /** The deferred changes, to be made in this order after all others. Each unit belongs in one transaction. */
  units(): Item[][] {
    return inSafeOrder([...this.deferred.values()])
      .filter(({ length }) => length > 0)
      .map((unit) => unit.map(({ item }) => item));
  }
}

/** The changes of one job. */
class JobCopy<Item> {
  readonly state: Change<Item>[] = [];
  /** The job's `parent/ID`, and the parent's wait. */
  readonly link: Change<Item>[] = [];
  /** The pending waits that are not part of a link. */
  readonly waits: Change<Item>[] = [];
  /** Signals, and the waits that have ended or were withdrawn. */
  readonly received: Change<Item>[] = [];
  readonly deletions: Change<Item>[] = [];
  /** The deletion of `job/ID`, which would also delete the job's remaining keys. */
  removal: Change<Item> | null = null;
  hasPendingWaits = false;

  /**
   * Whether the job needs its state before its waits. A wait resumes only a suspended job, and a done job loses it. A
   * suspension with a deadline comes later, because it ends by itself: the job could run without its waits and children.
   */
  get isStateFirst(): boolean {
    const needsWaitToResume = this.state.some(
      (change) =>
        change.type === 'put' && change.kind === 'suspended' && fieldsOf(change)['untilMs'] === undefined,
    );
    return needsWaitToResume || (this.hasPendingWaits && this.has('delete', 'done'));
  }

  /** Whether an earlier link would hand the parent an outcome that the copy is about to undo. */
  get isLinkedWithState(): boolean {
    const hasEnded = this.link.some(
      (change) => change.type === 'put' && 'outcome' in fieldsOf(change) && change.kind === 'parent',
    );
    return !hasEnded && !this.isStateFirst && (this.has('delete', 'done') || this.has('delete', 'failed'));
  }

  /** Where the job belongs among the others. A job that is blocked in its group follows all that occupy a slot (J1). */
  get rank(): { readonly isBlocked: boolean; readonly position: string } {
    const keys = this.state.filter(({ type }) => type === (this.removal === null ? 'put' : 'delete'));
    const key = keys.find(({ kind }) => kind !== 'group') ?? keys[0];
    if (key === undefined) return { isBlocked: true, position: '' };
    if (key.kind === 'ready' || key.kind === 'later') return { isBlocked: false, position: key.rest };
    const { place, order, ready } = fieldsOf(key);
    const isBlocked = key.kind === 'group' && ready === undefined;
    // A priority does not affect the order within a group.
    if (typeof order === 'string' && !isBlocked) return { isBlocked, position: order };
    const sequence = ready ?? place;
    return { isBlocked, position: sortableDigits(typeof sequence === 'number' ? sequence : 0) };
  }

  private has(type: Change<Item>['type'], kind: string): boolean {
    return this.state.some((change) => change.type === type && change.kind === kind);
  }
}

function inSafeOrder<Item>(changes: readonly Change<Item>[]): Change<Item>[][] {
  const isSetting = ({ kind }: Change<Item>): boolean => kind === 'schedule' || kind === 'paused';
  const jobs = jobsOf(changes.filter((change) => !isSetting(change)))
    .map((job) => ({ job, ...job.rank }))
    .sort((a, b) => Number(a.isBlocked) - Number(b.isBlocked) || compare(a.position, b.position))
    .map(({ job }) => job);
  const kept = jobs.filter(({ removal }) => removal === null);
  // The last job of a group is removed first, so that no removal admits a job.
  const removed = jobs.filter(({ removal }) => removal !== null).reverse();
  return [
    ...removed.map(({ link }) => link),
    ...kept.map(({ deletions, received }) => [...deletions, ...oldestFirst(received)]),
    ...kept.filter((job) => job.isStateFirst).map(({ state }) => state),
    ...kept.filter((job) => !job.isLinkedWithState).map(({ link }) => link),
    ...kept.map(({ waits }) => waits),
    ...kept
      .filter((job) => !job.isStateFirst)
      .map((job) => job.state.concat(job.isLinkedWithState ? job.link : [])),
    ...removed.map((job) => job.state.concat(job.deletions, job.removal ?? [], job.received, job.waits)),
    ...changes.filter(isSetting).map((change) => [change]),
  ];
}

function jobsOf<Item>(changes: readonly Change<Item>[]): JobCopy<Item>[] {
  const jobs = new Map<string, JobCopy<Item>>();
  const jobOf = (change: Change<Item>): JobCopy<Item> => {
    const name = `${change.queue}/${jobIdOf(change)}`;
    const job = jobs.get(name) ?? new JobCopy<Item>();
    jobs.set(name, job);
    return job;
  };
  const childByWait = new Map<string, JobCopy<Item>>();
  for (const change of changes.filter(({ kind }) => kind === 'parent')) {
    const { queue, id, name } = fieldsOf(change);
    if (typeof queue === 'string' && typeof id === 'string' && typeof name === 'string')
      childByWait.set(`${queue}/${waitKey(id, name)}`, jobOf(change));
  }
  for (const change of changes) {
    const { type, queue, kind, rest, value } = change;
    const job = jobOf(change);
    const child = kind === 'parent' ? job : childByWait.get(`${queue}/${kind}/${rest}`);
    const putsPendingWait =
      type === 'put' &&
      kind === 'wait' &&
      !INACTIVE_WAIT.test(value.toString('latin1', 0, INACTIVE_WAIT_BYTES));
    job.hasPendingWaits ||= putsPendingWait;
    if (child !== undefined) child.link.push(change);
    else if (STATE_KINDS.has(kind)) job.state.push(change);
    else if (kind === 'job' && job.removal === null) job.removal = change;
    else if (type === 'delete') job.deletions.push(change);
    else if (putsPendingWait) job.waits.push(change);
    else job.received.push(change);
  }
  return [...jobs.values()];
}

/** A handler replays its waits in the order of their revisions, which matters if they exceed one transaction. */
function oldestFirst<Item>(received: readonly Change<Item>[]): Change<Item>[] {
  return received
    .map((change) => {
      const { endMs } = waitWithoutValue(change.value);
      return { change, endMs: typeof endMs === 'number' ? endMs : 0 };
    })
    .sort((a, b) => a.endMs - b.endMs)
    .map(({ change }) => change);
}

function jobIdOf({ kind, rest, value }: Pick<Change<unknown>, 'kind' | 'rest' | 'value'>): string {
  if (kind === 'ready' || kind === 'later') return value.toString();
  if (kind !== 'step' && kind !== 'wait' && kind !== 'signal') return rest;
  const [escaped = ''] = rest.split('/', 1);
  return escaped.replaceAll('%2F', '/').replaceAll('%25', '%');
}

function fieldsOf({ value }: Change<unknown>): Readonly<Record<string, unknown>> {
  return (parseRecordJson(value.toString()) ?? {}) as Record<string, unknown>;
}

function compare(a: string, b: string): number {
  return Number(a > b) - Number(a < b);
}
