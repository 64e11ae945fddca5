/**
 * The reference model of the operations `cancel-job`, `signal-job`, `add-wait`, `call-job`, `withdraw-wait` and `move-wait`
 * (WORKFLOWS.md). They only write keys. wait-model.ts adds what follows from them. The limits on the number and the size of
 * waits and signals are not modeled.
 */
import {
  CANCEL_REQUEST,
  GENERATION_RECORD,
  supports,
  type AddWait,
  type CallJob,
  type CancelJob,
  type ErrorCode,
  type MoveWait,
  type SignalJob,
  type TxnOperationResult,
  type WaitTarget,
  type WithdrawWait,
  type EnqueueDone,
} from '@kvd/store-protocol';
import { cancelerOf, cancelRequestOf } from './life-cycle-model.js';
import { hasCompensationDue } from './deletion-model.js';
import { callAt } from './erasure-model.js';
import { type CallIdentity, enqueue, hashedIdentity } from './enqueue-model.js';
import { digits, text, utf8 } from './entries.js';
import { applyJobEvent } from './job-event-model.js';
import {
  concurrencyLimitsOf,
  endedWaitValueOf,
  endOf,
  formerChildAt,
  isCount,
  jobIn,
  memberOf,
  numbersBefore,
  parentOf,
  queuePrefixOf,
  signalsOf,
  stateOf,
  subkeyPrefix,
  waitAt,
  type WaitCondition,
  waitFieldsOf,
  withdrawnTimesAt,
} from './job-records.js';
import {
  currentEntry,
  currentView,
  hasLifeCycle,
  nextSequenceOf,
  storedView,
  type TxnBranchState,
  writeOnce,
  eventMsOf,
} from './txn-branch.js';
import { nonNegativeInteger, parseDoneRecord, parseJsonRecord } from './versions.js';

type Outcome = TxnOperationResult | ErrorCode;

/** A job as keys name it. `queue` is the key prefix of its queue. */
interface JobKeys {
  readonly queue: string;
  readonly id: string;
  readonly jobKey: string;
}

const WAIT_ADDED = { type: 'wait-added', added: true } as const;
const WAIT_NOT_ADDED = { type: 'wait-added', added: false } as const;
const NOT_WITHDRAWN = { type: 'wait-withdrawn', withdrawn: false } as const;
/** The outcomes of a wait for a child that was added. */
const CHILD_OUTCOMES: readonly unknown[] = ['done', 'failed', 'canceled'];
/** Links that a client has written can form a cycle. */
const ANCESTORS_MAX = 256;

export function cancelJob(branch: TxnBranchState, operation: CancelJob): Outcome {
  const job = jobKeysOf(operation);
  if (!isUnfinished(branch, job)) return { type: 'job-canceled', canceled: false };
  if (
    !operation.force &&
    hasCompensationDue(storedView(branch), job.queue, job.id, branch.context.clusterVersion)
  )
    return 'KVD_BAD_REQUEST';
  return writeOnce(branch, job.jobKey, null) ?? { type: 'job-canceled', canceled: true };
}

export function signalJob(branch: TxnBranchState, operation: SignalJob): Outcome {
  const job = jobKeysOf(operation);
  if (!isUnfinished(branch, job)) return { type: 'job-signaled', signaled: false };
  const key = newSignalKeyOf(branch, job, utf8(operation.name));
  branch.added.get(job.jobKey)?.add(key);
  const value = `{"sentMs":${eventMsOf(branch, job)},"data":${text(operation.data)}}`;
  return writeOnce(branch, key, value) ?? { type: 'job-signaled', signaled: true };
}

function signalKeyOf({ queue, id }: JobKeys, name: string, number: number): string {
  return `${subkeyPrefix(queue, 'signal', id)}${name}/${digits(number)}`;
}

/** A signal follows the others of its name. From cluster version 8 on, it also follows all that the job was sent before. */
function newSignalKeyOf(branch: TxnBranchState, job: JobKeys, name: string): string {
  const signals = signalsOf(currentView(branch), job.queue, job.id);
  const last = signals.findLast((signal) => signal.name === name)?.number ?? 0;
  const sentInBranch = signals.filter(({ key }) => branch.changed.has(key)).length;
  const earlier = hasLifeCycle(branch.context)
    ? numbersBefore(branch.versions.revision + 1) + sentInBranch
    : 0;
  return signalKeyOf(job, name, Math.max(last, earlier) + 1);
}

export function addWait(branch: TxnBranchState, { wait, signal, timeoutMs }: AddWait): Outcome {
  const key = newWaitKeyOf(branch, wait);
  if (key === null) return WAIT_NOT_ADDED;
  const { wallMs } = branch.context;
  // Rule H3: a wait that was withdrawn keeps its deadline.
  const kept = hasLifeCycle(branch.context) ? withdrawnTimesAt(storedView(branch), key) : null;
  const condition: WaitCondition = {
    ...(kept ?? {
      sinceMs: eventMsOf(branch, jobKeysOf(wait)),
      ...(timeoutMs !== null && { untilMs: wallMs + timeoutMs }),
    }),
    ...(signal !== null && { signal: utf8(signal) }),
  };
  return writeOnce(branch, key, JSON.stringify(condition)) ?? WAIT_ADDED;
}

/** Rule J6: the child is added only together with a new wait. */
export function callJob(branch: TxnBranchState, operation: CallJob): Outcome {
  const key = newWaitKeyOf(branch, operation.wait);
  if (key === null) return WAIT_NOT_ADDED;
  if (hasLifeCycle(branch.context) && isBlockedByAncestors(branch, operation)) return 'KVD_BAD_REQUEST';
  const former = formerChildAt(storedView(branch), key);
  const holdsId = former?.queue === queuePrefixOf(utf8(operation.queue)) && former.id === utf8(operation.id);
  const enqueued =
    formerChildOf(branch, key, operation) ??
    enqueue(
      branch,
      operation,
      holdsId || hasOwnChildExpired(branch, operation),
      identityOf(branch, operation),
    );
  if (typeof enqueued === 'string') return enqueued;
  const parent = jobKeysOf(operation.wait);
  const eventMs = eventMsOf(branch, parent);
  const child = jobKeysOf({ queue: operation.queue, id: enqueued.id });
  const condition: WaitCondition = {
    sinceMs: eventMs,
    child: { queue: utf8(operation.queue), id: child.id },
  };
  if (!enqueued.added) {
    const end = {
      outcome: 'duplicate',
      endMs: eventMs,
      sequence: nextSequenceOf(branch, parent.queue, parent.id),
    };
    return writeOnce(branch, key, endedWaitValueOf(condition, end)) ?? WAIT_ADDED;
  }
  const { queue, id, name } = operation.wait;
  const linkKey = `${child.queue}parent/${child.id}`;
  branch.added.get(child.jobKey)?.add(linkKey);
  return (
    writeOnce(branch, linkKey, utf8(JSON.stringify({ queue, id, name }))) ??
    writeOnce(branch, key, JSON.stringify(condition)) ??
    WAIT_ADDED
  );
}

/** Rule J19. */
function identityOf(branch: TxnBranchState, { wait }: CallJob): CallIdentity | undefined {
  if (!supports(branch.context.clusterVersion, 'clean-cancellation')) return undefined;
  const parent = jobKeysOf(wait);
  const record = storedView(branch).get(parent.jobKey)?.value ?? '';
  const [, seed = '0'] = /"addedMs":([\d.]+)(?:,"calledMs":\d+)?\}$/.exec(record) ?? [];
  const call = [wait.queue, wait.id, Number(seed), wait.name, generationOf(branch, parent)];
  return hashedIdentity(JSON.stringify(call));
}

function generationKeyOf({ queue, id }: JobKeys): string {
  return subkeyPrefix(queue, 'wait', id) + GENERATION_RECORD;
}

function generationOf(branch: TxnBranchState, job: JobKeys): number {
  return nonNegativeInteger(
    parseJsonRecord(storedView(branch).get(generationKeyOf(job))?.value)['generation'],
  );
}

/** True if the child could never start, because the jobs that wait for it occupy all slots of its group. */
function isBlockedByAncestors(branch: TxnBranchState, { wait, queue: childQueue, group }: CallJob): boolean {
  if (group === null) return false;
  const stored = storedView(branch);
  const queue = queuePrefixOf(utf8(childQueue));
  const ancestors: { readonly queue: string; readonly id: string }[] = [
    { queue: utf8(wait.queue), id: utf8(wait.id) },
  ];
  for (const job of ancestors) {
    const parent = parentOf(stored, queuePrefixOf(job.queue), job.id);
    if (parent !== null && parent.outcome === undefined && ancestors.length < ANCESTORS_MAX)
      ancestors.push(parent);
  }
  const occupants = ancestors.filter(
    (job) =>
      queuePrefixOf(job.queue) === queue &&
      memberOf(stored, queue, job.id)?.group === utf8(group) &&
      endOf(stored, queue, job.id) === null,
  );
  return occupants.length >= concurrencyLimitsOf(stored, queue).perGroup;
}

/**
 * A reopened call continues with its former child, if that has the same queue, id and data, or is kept, and has no other parent.
 * A child that has failed is retried. Returns null if the call needs a new child.
 */
function formerChildOf(
  branch: TxnBranchState,
  waitKey: string,
  operation: CallJob,
): EnqueueDone | ErrorCode | null {
  const stored = storedView(branch);
  const { outcome, keepsChild, child: childField } = waitFieldsOf(stored, waitKey);
  const former =
    waitAt(stored, waitKey) !== null && CHILD_OUTCOMES.includes(outcome) ? jobIn(childField) : null;
  if (former === null || former.queue !== utf8(operation.queue)) return null;
  const child = { queue: operation.queue, id: Buffer.from(former.id, 'latin1').toString() };
  const { queue, id, jobKey } = jobKeysOf(child);
  const isOwn = formerChildAt(stored, waitKey)?.link.outcome === 'failed';
  const record = branch.changed.has(jobKey) ? undefined : stored.get(jobKey)?.value;
  const data = text(operation.data);
  const hasData = record?.startsWith(`{"data":${data},"`) || (isOwn && hasReorderedData(record ?? '', data));
  // Rule J17.
  const isKept = isOwn && keepsChild === true && record !== undefined;
  const isSame = isKept || (['', child.id].includes(operation.id) && hasData);
  const isFree =
    jobKey !== jobKeysOf(operation.wait).jobKey && (isOwn || parentOf(stored, queue, id) === null);
  if (!isSame || !isFree || (stateOf(stored, queue, id) ?? memberOf(stored, queue, id)) === null) return null;
  // A cancellation that the parent has not seen is not undone.
  const revisionOf = (kind: string): number => stored.get(`${queue}${kind}/${id}`)?.modRevision ?? 0;
  const request = cancelRequestOf(stored, queue, id);
  const staysCanceled = supports(branch.context.clusterVersion, 'repair-rules')
    ? request !== null && waitFieldsOf(stored, request.key)['direct'] === true
    : isOwn && revisionOf('failed') > revisionOf('parent') && cancelerOf(stored, queue, id) === 'client';
  if (staysCanceled) return { type: 'enqueued', id: child.id, added: true };
  const retried = applyJobEvent(branch, { type: 'retry-job', ...child, required: false }, true);
  return typeof retried === 'string' ? retried : { type: 'enqueued', id: child.id, added: true };
}

function hasReorderedData(record: string, data: string): boolean {
  const [, stored = ''] = new RegExp(`^\\{"data":(.{${data.length}}),"`, 's').exec(record) ?? [];
  try {
    return isSameJson(JSON.parse(stored), JSON.parse(data));
  } catch {
    return false;
  }
}

/** Rule H3. Only a retry takes back a wait for a child. */
export function withdrawWait(
  branch: TxnBranchState,
  { wait: target, signal, reopens }: WithdrawWait,
): Outcome {
  const job = jobKeysOf(target);
  const stored = storedView(branch);
  const key = subkeyPrefix(job.queue, 'wait', job.id) + utf8(target.name);
  const wait = waitAt(stored, key);
  const isFailed =
    target.claim === 0 &&
    !branch.added.has(job.jobKey) &&
    stateOf(stored, job.queue, job.id)?.name === 'failed';
  if (wait === null || branch.changed.has(key) || !(isFailed || isHeld(branch, target))) return NOT_WITHDRAWN;
  const fields = waitFieldsOf(stored, key);
  const { sinceMs, untilMs } = fields;
  const outcome = wait.condition === null ? fields['outcome'] : undefined;
  const isCall = wait.condition?.child !== undefined || [...CHILD_OUTCOMES, 'duplicate'].includes(outcome);
  if (isCall && !reopens) return NOT_WITHDRAWN;
  // Rule J14.
  const isInForce =
    key.endsWith(`/${CANCEL_REQUEST}`) && (fields['final'] === true || fields['direct'] === true);
  if (isInForce && !isFailed && supports(branch.context.clusterVersion, 'tracked-cancellation'))
    return NOT_WITHDRAWN;

  const eventMs = eventMsOf(branch, job);
  const child = outcome === 'failed' || formerChildAt(stored, key) !== null ? jobIn(fields['child']) : null;
  const isByFrom = isFailed || (fields['reopened'] === true && fields['keepsChild'] !== true);
  const kept = !isByFrom && formerChildAt(stored, key)?.link.outcome === 'failed' && { keepsChild: true };
  let rest: object | null = null;
  if (child !== null)
    rest = { endMs: eventMs, outcome: 'failed', reopened: true, ...kept, sinceMs: eventMs, child };
  else if (!reopens && isCount(sinceMs))
    rest = { withdrawn: { sinceMs, ...(isCount(untilMs) && { untilMs }) } };
  // Rule J19.
  const beginsGeneration =
    supports(branch.context.clusterVersion, 'clean-cancellation') &&
    isCall &&
    !kept &&
    (isFailed || fields['outcome'] === 'failed') &&
    !branch.changed.has(generationKeyOf(job));
  const generation = JSON.stringify({ withdrawn: { sinceMs: 0 }, generation: generationOf(branch, job) + 1 });
  return (
    writeOnce(branch, key, rest && JSON.stringify(rest)) ??
    (beginsGeneration ? writeOnce(branch, generationKeyOf(job), generation) : null) ??
    (outcome === 'signal' && signal !== null ? returnSignal(branch, job, key, utf8(signal)) : null) ?? {
      type: 'wait-withdrawn',
      withdrawn: true,
    }
  );
}

/** Rule H6: the wait gets the next sequence. A wait for a child takes no `before`, and remembers the revision that ended it (K4). */
export function moveWait(branch: TxnBranchState, { wait: target, before }: MoveWait): Outcome {
  const { queue, id } = jobKeysOf(target);
  const key = subkeyPrefix(queue, 'wait', id) + utf8(target.name);
  const value = branch.changed.has(key) ? '' : (currentEntry(branch, key)?.value ?? '');
  const [, head, rest] = /^(\{"endMs":\d+,"outcome":"\w+","sequence":)\d+([,}].*)$/s.exec(value) ?? [];
  if (head === undefined || !isHeld(branch, target)) return { type: 'wait-moved', moved: false };
  const { outcome, child, endRevision } = callAt(storedView(branch), key);
  if (outcome !== null && before !== null) return { type: 'wait-moved', moved: false };
  const endedAt = endRevision ?? currentEntry(branch, key)?.modRevision;
  const place = before === null ? '' : `,"before":${before}`;
  const move =
    outcome !== null && child !== null
      ? `,"endRevision":${endedAt},"moveRevision":${branch.versions.revision + 1}`
      : '';
  const others = rest?.replace(/^(,"before":\d+|,"endRevision":\d+,"moveRevision":\d+)/, '');
  const moved = `${head}${nextSequenceOf(branch, queue, id)}${place}${move}${others}`;
  return writeOnce(branch, key, moved) ?? { type: 'wait-moved', moved: true };
}

/** Stores the signal that a wait has received again. It gets its former number, if that is known and free. */
function returnSignal(branch: TxnBranchState, job: JobKeys, waitKey: string, name: string): ErrorCode | null {
  const stored = storedView(branch);
  const { endMs, sentMs, number } = waitFieldsOf(stored, waitKey);
  const [, data = 'null'] = /,"value":(.*).$/s.exec(stored.get(waitKey)?.value ?? '') ?? [];
  const formerKey = isCount(number) && number < 1e15 ? signalKeyOf(job, name, number) : null;
  const isFree = formerKey !== null && currentEntry(branch, formerKey) === null;
  const value = `{"sentMs":${nonNegativeInteger(sentMs ?? endMs)},"data":${data}}`;
  return writeOnce(branch, isFree ? formerKey : newSignalKeyOf(branch, job, name), value);
}

/** The key of the wait, or null if the job is not running under the claim, or the wait exists and was not reopened. */
function newWaitKeyOf(branch: TxnBranchState, target: WaitTarget): string | null {
  const { queue, id } = jobKeysOf(target);
  const stored = storedView(branch);
  const key = subkeyPrefix(queue, 'wait', id) + utf8(target.name);
  const wait = waitAt(stored, key);
  const isReopened =
    hasLifeCycle(branch.context) &&
    wait?.condition === null &&
    waitFieldsOf(stored, key)['reopened'] === true;
  return isHeld(branch, target) && (wait === null || isReopened) && !branch.changed.has(key) ? key : null;
}

/** True if the job is running under the claim, after the branch's preceding operations. */
function isHeld(branch: TxnBranchState, target: WaitTarget): boolean {
  const { queue, id, jobKey } = jobKeysOf(target);
  const state = stateOf(storedView(branch), queue, id);
  if (state?.name !== 'running' || branch.changed.has(state.entry.key) || branch.changed.has(jobKey))
    return false;
  return target.claim === 0 || target.claim === state.entry.modRevision;
}

/** True if the job exists and is not done, after the branch's preceding operations. */
function isUnfinished(branch: TxnBranchState, { queue, id, jobKey }: JobKeys): boolean {
  if (branch.added.has(jobKey)) return true;
  if (currentEntry(branch, jobKey) === null || branch.changed.has(`${queue}done/${id}`)) return false;
  const stored = storedView(branch);
  const state = stateOf(stored, queue, id);
  return state === null ? memberOf(stored, queue, id) !== null : state.name !== 'done';
}

function jobKeysOf(job: { readonly queue: string; readonly id: string }): JobKeys {
  const queue = queuePrefixOf(utf8(job.queue));
  const id = utf8(job.id);
  return { queue, id, jobKey: `${queue}job/${id}` };
}

/** Rule J15: a parent keeps the id of its failed child from others, but from itself only for as long as the child's options say. */
function hasOwnChildExpired(branch: TxnBranchState, { wait, ...child }: CallJob): boolean {
  const stored = storedView(branch);
  const [queue, id] = [queuePrefixOf(utf8(child.queue)), utf8(child.id)];
  const link = parentOf(stored, queue, id);
  const end = endOf(stored, queue, id);
  const isOwn = link?.outcome === 'failed' && link.queue === utf8(wait.queue) && link.id === utf8(wait.id);
  const parse = end?.name === 'done' ? parseDoneRecord : parseJsonRecord;
  return isOwn && Number(parse(end?.entry.value)['untilMs']) <= branch.context.wallMs;
}

/** Whatever the order of the keys. The playground runs this model in a browser, which has no `node:util`. */
function isSameJson(a: unknown, b: unknown): boolean {
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return Object.is(a, b);
  const fields = new Map<string, unknown>(Object.entries(b));
  return (
    Array.isArray(a) === Array.isArray(b) &&
    Object.keys(a).length === fields.size &&
    Object.entries(a).every(([key, value]) => fields.has(key) && isSameJson(value, fields.get(key)))
  );
}
