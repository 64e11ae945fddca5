/**
 * Reads a job's state, group, waits, signals and parent for the simulator's reference model, by scanning the keys
 * (WORKFLOWS.md, "Keys"). A malformed key counts as absent.
 *
 * `queue` is always the key prefix `kvd/queue/NAME/`. Ids and names have one character per byte. ORDER is a job's
 * position: an optional priority prefix and a sequence number.
 */
import { JOB_WAITS_MAX, QUEUE_RECORD_BYTES_MAX } from '@kvd/store-protocol';
import { digits, NUMBER_DIGITS, utf8 } from './entries.js';
import { type ModelEntry, type MvccModel, nonNegativeInteger, parseJsonRecord } from './versions.js';

type Fields = Readonly<Record<string, unknown>>;

/** The keys of all queues at some moment. */
export interface KeyView {
  get(key: string): ModelEntry | null;
  /** In key order. */
  keysUnder(prefix: string): readonly string[];
}

export interface JobState {
  readonly name: 'running' | 'waiting' | 'delayed' | 'suspended' | 'failed' | 'done';
  /** The key that puts the job into this state. */
  readonly entry: ModelEntry;
  readonly order: string;
}

/** The key `group/ID`. `dueMs` is 0 if the job has no delay. */
export interface GroupMember {
  readonly id: string;
  readonly group: string;
  readonly order: string;
  readonly dueMs: number;
  /** The ORDER at which the job waits while it has no state key. Null if it is blocked then. */
  readonly readyOrder: string | null;
}

/** The fields of a pending wait, in the order in which they are stored. `child.queue` is a name, not a prefix. */
export interface WaitCondition {
  readonly sinceMs: number;
  readonly untilMs?: number;
  readonly signal?: string;
  readonly child?: { readonly queue: string; readonly id: string };
}

export interface Wait {
  readonly key: string;
  readonly id: string;
  readonly name: string;
  readonly revision: number;
  /** Null if the wait has ended. */
  readonly condition: WaitCondition | null;
}

export interface PendingWait extends Wait {
  readonly condition: WaitCondition;
}

export interface Signal {
  readonly key: string;
  readonly name: string;
  readonly number: number;
  readonly sentMs: number;
  readonly data: string;
}

/** The key `parent/ID`: the parent job, and the name of its wait. */
export interface ParentLink {
  readonly queue: string;
  readonly id: string;
  readonly name: string;
  /** How that wait has ended. The simulator writes no such record below cluster version 11. */
  readonly outcome: 'done' | 'failed' | undefined;
}

const ORDER = /^([+:]\d{6}-)?\d{16}$/;

/** The stored keys with `changed` on top of them, in which null stands for a deleted key. */
export function viewOf(versions: MvccModel, changed: ReadonlyMap<string, ModelEntry | null>): KeyView {
  let storedKeys: readonly string[] | undefined;
  const get = (key: string): ModelEntry | null =>
    changed.has(key) ? (changed.get(key) ?? null) : versions.get(key);
  return {
    get,
    keysUnder: (prefix) => {
      // `0` is the character after `/`.
      storedKeys ??= versions.keysIn({ from: 'kvd/queue/', to: 'kvd/queue0' });
      const keys = [...storedKeys, ...changed.keys()].filter(
        (key) => key.startsWith(prefix) && get(key) !== null,
      );
      return [...new Set(keys)].sort();
    },
  };
}

export function queuePrefixOf(name: string): string {
  return `kvd/queue/${name}/`;
}

/** The prefix of a job's steps, waits or signals. */
export function subkeyPrefix(queue: string, kind: string, id: string): string {
  return `${queue}${kind}/${id.replaceAll('%', '%25').replaceAll('/', '%2F')}/`;
}

/** True for a valid name or id: UTF-8, not empty, and without control characters. The model ignores length limits. */
export function isLabel(field: unknown): field is string {
  if (typeof field !== 'string') return false;
  if (/^[ -~]+$/.test(field)) return true;
  const decoded = Buffer.from(field, 'latin1').toString();
  return /^\P{Cc}+$/u.test(decoded) && utf8(decoded) === field;
}

export function compareText(a: string, b: string): number {
  return Number(a > b) - Number(a < b);
}

export function isCount(field: unknown): field is number {
  return field === 0 || nonNegativeInteger(field) > 0;
}

/** The entry of a control record, unless it is too large. */
function controlEntry(keys: KeyView, key: string): ModelEntry | null {
  const entry = keys.get(key);
  return entry !== null && entry.value.length <= QUEUE_RECORD_BYTES_MAX ? entry : null;
}

function controlFields(keys: KeyView, key: string): Fields {
  return parseJsonRecord(controlEntry(keys, key)?.value);
}

// States

export function placeOf(order: string): number {
  return Number(order.slice(-NUMBER_DIGITS));
}

/** The same priority with another sequence number. */
export function renumbered(order: string, number: number): string {
  return order.slice(0, -NUMBER_DIGITS) + digits(number);
}

/** The fields in which a record stores an ORDER: `place` is the sequence number, and `order` is only for a priority. */
export function orderFieldsOf(order: string): { readonly place: number; readonly order?: string } {
  return { place: placeOf(order), ...(order.length > NUMBER_DIGITS && { order }) };
}

function orderIn({ order, place }: Fields): string | null {
  if (typeof order === 'string' && ORDER.test(order)) return order;
  return isCount(place) ? digits(place) : null;
}

/** A job whose record has no ORDER, because a client wrote it, comes first. */
function stateIn(name: JobState['name'], entry: ModelEntry | null): JobState | null {
  return entry && { name, entry, order: orderIn(parseJsonRecord(entry.value)) ?? digits(0) };
}

/**
 * Returns null if the job has no state key, as a new job of a group. If a client has written several, the first one below
 * counts. `hasWorkflows` is false in a cluster that is too old to know suspended jobs.
 */
export function stateOf(keys: KeyView, queue: string, id: string, hasWorkflows = true): JobState | null {
  const running = keys.get(`${queue}running/${id}`);
  if (typeof parseJsonRecord(running?.value)['worker'] === 'string') return stateIn('running', running);
  for (const key of [...keys.keysUnder(`${queue}later/`), ...keys.keysUnder(`${queue}ready/`)]) {
    const entry = keys.get(key);
    if (entry?.value !== id) continue;
    const suffix = key.slice(queue.length);
    const order = suffix.replace(/^(ready\/|later\/\d{16}-)/, '');
    if (ORDER.test(order)) return { name: suffix.startsWith('ready/') ? 'waiting' : 'delayed', entry, order };
  }
  const suspended = hasWorkflows ? controlEntry(keys, `${queue}suspended/${id}`) : null;
  return stateIn('suspended', suspended) ?? endOf(keys, queue, id);
}

/** The job's state if it has failed or is done. */
export function endOf(keys: KeyView, queue: string, id: string): JobState | null {
  const done = isDone(keys, queue, id) ? keys.get(`${queue}done/${id}`) : null;
  return stateIn('failed', keys.get(`${queue}failed/${id}`)) ?? stateIn('done', done);
}

export function isDone(keys: KeyView, queue: string, id: string): boolean {
  return /^\{"untilMs":\d+,"keepMs":\d+,"endMs":\d/.test(keys.get(`${queue}done/${id}`)?.value ?? '');
}

/** The ORDER at which a suspended job resumes, or null if the job has no key `suspended/ID`. */
export function suspendedOrderOf(keys: KeyView, queue: string, id: string): string | null {
  return stateIn('suspended', controlEntry(keys, `${queue}suspended/${id}`))?.order ?? null;
}

/** The worker that has the handler of a suspended or resuming job in memory, and the claim under which it suspended it. */
export interface CachedAt {
  readonly worker?: string;
  readonly claim: number;
}

/** Reads the key `suspended/ID` or `resume/ID`. Null if the job has no such key. */
export function cachedAt(keys: KeyView, key: string): CachedAt | null {
  if (controlEntry(keys, key) === null) return null;
  const { worker, claim } = controlFields(keys, key);
  return { ...(typeof worker === 'string' && { worker }), claim: nonNegativeInteger(claim) };
}

/** The value of `resume/ID` for a job that is suspended now. */
export function resumeValueOf(keys: KeyView, queue: string, id: string): string {
  const cached = cachedAt(keys, `${queue}suspended/${id}`);
  return JSON.stringify(cached?.worker === undefined ? {} : cached);
}

/** The suspended jobs that have a deadline, earliest first. */
export function timedSuspensionsOf(keys: KeyView, queue: string): readonly { id: string; untilMs: number }[] {
  return idsOf(keys, queue, 'suspended')
    .flatMap((id) => {
      const { untilMs } = controlFields(keys, `${queue}suspended/${id}`);
      return isLabel(id) && isCount(untilMs) ? { id, untilMs } : [];
    })
    .sort((a, b) => a.untilMs - b.untilMs);
}

// Groups

export function concurrencyLimitsOf(
  keys: KeyView,
  queue: string,
): { readonly total: number; readonly perGroup: number } {
  const { total, perGroup } = controlFields(keys, `${queue}concurrency`);
  return {
    total: nonNegativeInteger(total) || Number.POSITIVE_INFINITY,
    perGroup: nonNegativeInteger(perGroup) || 1,
  };
}

export function memberOf(keys: KeyView, queue: string, id: string): GroupMember | null {
  const fields = controlFields(keys, `${queue}group/${id}`);
  const { group, dueMs, ready } = fields;
  const order = orderIn(fields);
  if (!isLabel(group) || !isLabel(id) || order === null || !isCount(placeOf(order))) return null;
  const readyOrder = isCount(ready) ? renumbered(order, ready) : null;
  return { id, group, order, dueMs: nonNegativeInteger(dueMs), readyOrder };
}

export function membersOf(keys: KeyView, queue: string): readonly GroupMember[] {
  return idsOf(keys, queue, 'group').flatMap((id) => memberOf(keys, queue, id) ?? []);
}

export function isBlocked(keys: KeyView, queue: string, { id, readyOrder }: GroupMember): boolean {
  return readyOrder === null && stateOf(keys, queue, id) === null;
}

export function groupValueOf(group: string, order: string, dueMs: number, ready?: number): string {
  return JSON.stringify({ group, ...orderFieldsOf(order), ...(dueMs > 0 && { dueMs }), ready });
}

/** The ids for which the queue has a key `KIND/ID`, in order. */
export function idsOf(keys: KeyView, queue: string, kind: string): readonly string[] {
  const prefix = `${queue}${kind}/`;
  return keys.keysUnder(prefix).map((key) => key.slice(prefix.length));
}

// Waits, signals and links

export function waitAt(keys: KeyView, key: string): Wait | null {
  const entry = keys.get(key);
  const [, escapedId = '', name] = /^kvd\/queue\/[^/]+\/wait\/((?:[^/%]|%25|%2F)+)\/(.+)$/s.exec(key) ?? [];
  const id = escapedId.replaceAll('%2F', '/').replaceAll('%25', '%');
  if (entry === null || !isLabel(id) || !isLabel(name)) return null;
  const wait = { key, id, name, revision: entry.modRevision };
  if (/^\{"endMs":\d/.test(entry.value)) return { ...wait, condition: null };
  const { sinceMs, untilMs, signal, child: childField } = controlFields(keys, key);
  if (!isCount(sinceMs)) return null;
  const child = jobIn(childField);
  const cause = child === null ? isLabel(signal) && { signal } : { child };
  return { ...wait, condition: { sinceMs, ...(isCount(untilMs) && { untilMs }), ...cause } };
}

export function jobIn(field: unknown): { readonly queue: string; readonly id: string } | null {
  const { queue, id } = (field ?? {}) as Fields;
  return isLabel(queue) && isLabel(id) ? { queue, id } : null;
}

/** The waits of one job, or of all jobs of the queue, ordered by id and name. */
export function waitsOf(keys: KeyView, queue: string, id?: string): readonly Wait[] {
  return keys
    .keysUnder(id === undefined ? `${queue}wait/` : subkeyPrefix(queue, 'wait', id))
    .flatMap((key) => waitAt(keys, key) ?? [])
    .sort((a, b) => compareText(a.id, b.id) || compareText(a.name, b.name));
}

export function isPending(wait: Wait | null): wait is PendingWait {
  return wait !== null && wait.condition !== null;
}

/** The fields of a wait's record, except `value`. */
export function waitFieldsOf(keys: KeyView, key: string): Fields {
  const head = keys.get(key)?.value.slice(0, QUEUE_RECORD_BYTES_MAX);
  return parseJsonRecord(head?.replace(/,"value":.*/s, '}'));
}

/** The times that a withdrawn wait has kept, or null if the key is no withdrawn wait. */
export function withdrawnTimesAt(keys: KeyView, key: string): WaitCondition | null {
  if (waitAt(keys, key) !== null || !keys.get(key)?.value.startsWith('{"withdrawn":')) return null;
  const { sinceMs, untilMs } = (controlFields(keys, key)['withdrawn'] ?? {}) as Fields;
  return isCount(sinceMs) ? { sinceMs, ...(isCount(untilMs) && { untilMs }) } : null;
}

/** The highest `sequence` among the job's ended waits, or 0. */
export function lastSequenceOf(keys: KeyView, queue: string, id: string): number {
  const sequences = waitsOf(keys, queue, id)
    .filter(({ condition }) => condition === null)
    .map(({ key }) => nonNegativeInteger(waitFieldsOf(keys, key)['sequence']));
  return Math.min(Math.max(0, ...sequences), 2 ** 52);
}

/** Rule J11: the time of the job's next event. */
export function jobClockOf(keys: KeyView, queue: string, id: string, wallMs: number): number {
  const timesMs = [
    ...signalsOf(keys, queue, id).map(({ sentMs }) => sentMs),
    ...waitsOf(keys, queue, id).map(
      ({ key, condition }) => condition?.sinceMs ?? nonNegativeInteger(waitFieldsOf(keys, key)['endMs']),
    ),
  ];
  return Math.max(wallMs, ...timesMs.filter((timeMs) => timeMs < 1e15));
}

/** Rule H1: the sequences and signal numbers of a revision are above this number, and those of earlier ones are not. */
export function numbersBefore(revision: number): number {
  return JOB_WAITS_MAX + 1_024 * revision;
}

/** How a wait has ended. Below cluster version 8, it has only an outcome, a time and a value. */
export interface WaitEnd {
  readonly outcome: string;
  readonly endMs: number;
  readonly value?: string | undefined;
  readonly sequence?: number | undefined;
  readonly signal?: Signal | undefined;
  readonly cause?: string | undefined;
  readonly canceledBy?: string | undefined;
}

/** The record of a wait that has ended. `value` is left out unless it is JSON. */
export function endedWaitValueOf(
  condition: WaitCondition,
  { outcome, endMs, value = '', sequence, signal, cause, canceledBy }: WaitEnd,
): string {
  const { sentMs, number } = signal ?? {};
  const record = JSON.stringify({
    endMs,
    outcome,
    sequence,
    sentMs,
    number,
    ...condition,
    canceledBy,
    cause,
  });
  try {
    JSON.parse(value);
  } catch {
    return record;
  }
  return `${record.slice(0, -1)},"value":${value}}`;
}

/** The signals that the job has not received, ordered by name and number. */
export function signalsOf(keys: KeyView, queue: string, id: string): readonly Signal[] {
  const prefix = subkeyPrefix(queue, 'signal', id);
  const signals = keys.keysUnder(prefix).flatMap((key) => {
    const [, name, number] = /^(.+)\/(0\d{15})$/s.exec(key.slice(prefix.length)) ?? [];
    const [, sentMs, rest = ''] =
      /^\{"sentMs":(\d{1,15}),"data":(.*)$/s.exec(keys.get(key)?.value ?? '') ?? [];
    if (!isLabel(name) || sentMs === undefined) return [];
    return { key, name, number: Number(number), sentMs: Number(sentMs), data: rest.slice(0, -1) };
  });
  return signals.sort((a, b) => compareText(a.name, b.name) || a.number - b.number);
}

export function parentOf(keys: KeyView, queue: string, id: string): ParentLink | null {
  const fields = controlFields(keys, `${queue}parent/${id}`);
  const { name } = fields;
  const parent = jobIn(fields);
  const outcome = (['done', 'failed'] as const).find((each) => each === fields['outcome']);
  return parent !== null && isLabel(name) && isLabel(id) ? { ...parent, name, outcome } : null;
}

/** The wait that the link names, if it is pending. */
export function waitNamedBy(keys: KeyView, link: ParentLink | null): PendingWait | null {
  const wait = link && waitAt(keys, waitKeyOf(link));
  return isPending(wait) && link?.outcome === undefined ? wait : null;
}

/** Rule J5: the parent's wait for this job, if the two halves of the link name each other. */
export function parentWaitOf(keys: KeyView, queue: string, id: string): PendingWait | null {
  const wait = waitNamedBy(keys, parentOf(keys, queue, id));
  const child = wait?.condition.child;
  return child?.id === id && queuePrefixOf(child.queue) === queue ? wait : null;
}

/** Rule J15: the child that this ended wait names, if that child's link has ended too, and names the wait. */
export function formerChildAt(
  keys: KeyView,
  key: string,
): { readonly queue: string; readonly id: string; readonly link: ParentLink } | null {
  const { outcome, child: field } = waitFieldsOf(keys, key);
  const isCall =
    waitAt(keys, key)?.condition === null && ['done', 'failed', 'canceled'].includes(String(outcome));
  const child = isCall ? jobIn(field) : null;
  const link = child && parentOf(keys, queuePrefixOf(child.queue), child.id);
  if (child === null || link?.outcome === undefined || waitKeyOf(link) !== key) return null;
  return { queue: queuePrefixOf(child.queue), id: child.id, link };
}

function waitKeyOf({ queue, id, name }: ParentLink): string {
  return subkeyPrefix(queuePrefixOf(queue), 'wait', id) + name;
}

/** Rule J15: true if the job's link has ended, and its parent still has the wait and is not done. */
export function isRemembered(keys: KeyView, queue: string, id: string): boolean {
  const link = parentOf(keys, queue, id);
  const child = link && formerChildAt(keys, waitKeyOf(link));
  return (
    link !== null &&
    child?.queue === queue &&
    child.id === id &&
    !isDone(keys, queuePrefixOf(link.queue), link.id)
  );
}

/** Rule J15: such a job neither expires nor frees its id. */
export function isRetained(keys: KeyView, queue: string, id: string): boolean {
  return parentOf(keys, queue, id)?.outcome === 'failed';
}

export function isAwaited(keys: KeyView, queue: string, id: string): boolean {
  return parentWaitOf(keys, queue, id) !== null;
}

/** The keys of the job's withdrawn waits. */
export function withdrawnKeysOf(keys: KeyView, queue: string, id: string): readonly string[] {
  const prefix = subkeyPrefix(queue, 'wait', id);
  return keys
    .keysUnder(prefix)
    .filter((key) => isLabel(key.slice(prefix.length)) && withdrawnTimesAt(keys, key) !== null);
}

/** The keys of the job's parent, signals, pending waits and ended waits, in this order. */
export function workflowKeysOf(keys: KeyView, queue: string, id: string): readonly string[] {
  const waits = waitsOf(keys, queue, id);
  const items = [
    ...signalsOf(keys, queue, id),
    ...waits.filter(isPending),
    ...waits.filter(({ condition }) => condition === null),
  ];
  return [
    ...(parentOf(keys, queue, id) === null ? [] : [`${queue}parent/${id}`]),
    ...items.map(({ key }) => key),
  ];
}
