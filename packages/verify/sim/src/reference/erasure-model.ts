/**
 * The simulator's reference model of erasures (ERASURE.md). It removes nothing: it keeps the list of erasures, and
 * tells the checkers which versions a replica must hide once it has applied them (rule E1).
 */
import {
  type CommandResult,
  type ErasureTarget,
  type JobErasureTarget,
  joinJsonMembers,
  jsonMembers,
  type TxnCommand,
} from '@kvd/store-protocol';
import { digits, text, utf8 } from './entries.js';
import {
  endOf,
  formerChildAt,
  isCount,
  isLabel,
  isPending,
  type KeyView,
  parentWaitOf,
  queuePrefixOf,
  subkeyPrefix,
  waitAt,
  waitsOf,
} from './job-records.js';
import { type ModelErasure, parseJsonRecord } from './versions.js';

/** The keys `KIND/ID` of a queue that hold a job's data, group, progress, result or error. */
const JOB_VALUE_KINDS = ['job', 'group', 'notes', 'done', 'error', 'failed'];

/** The keys whose values a transaction's result contains: those that it read, and the counters that it changed. */
export function valueKeysOf({ success, failure }: TxnCommand, result: CommandResult): string[] {
  if (result.type !== 'txn') return [];
  return (result.succeeded ? success : failure).flatMap((operation, i) => {
    const operationResult = result.results[i];
    const isFound = operationResult?.type === 'entry' && operationResult.entry !== null;
    return operation.type === 'add' || (operation.type === 'get' && isFound) ? text(operation.key) : [];
  });
}

/** Returns a predicate for the keys that the target covers. */
export function coverageOf(target: ErasureTarget, isScoped: boolean): ModelErasure['covers'] {
  switch (target.type) {
    case 'key': {
      const erasedKey = text(target.key);
      return (key) => key === erasedKey;
    }
    case 'prefix': {
      const prefix = text(target.prefix);
      const sparesSystemKeys = isScoped && !prefix.startsWith('kvd/');
      return (key) => key.startsWith(prefix) && !(sparesSystemKeys && key.startsWith('kvd/'));
    }
    case 'journal-entry':
      return (key) => key === `kvd/journal/${utf8(target.journal)}/${digits(target.index)}`;
    case 'job': {
      const queue = `kvd/queue/${utf8(target.queue)}/`;
      const id = utf8(target.id);
      const prefixes = ['step', 'wait', 'signal'].map((kind) => subkeyPrefix(queue, kind, id));
      return (key) =>
        prefixes.some((prefix) => key.startsWith(prefix)) ||
        JOB_VALUE_KINDS.some((kind) => key === `${queue}${kind}/${id}`);
    }
  }
}

export function isPartOfObject(target: ErasureTarget): boolean {
  if (target.type === 'job') return false;
  if (target.type === 'journal-entry') return target.journal.startsWith('object/');
  return /^kvd\/object\/[^/]+\/./s.test(text(target.type === 'key' ? target.key : target.prefix));
}

/** The job and all its descendants, parents first (rule K4). */
export function familyOf(keys: KeyView, root: JobErasureTarget): JobErasureTarget[] {
  const family = [root];
  for (const parent of family) {
    const waits = waitsOf(keys, queuePrefixOf(utf8(parent.queue)), utf8(parent.id));
    for (const wait of [...waits.filter(isPending), ...waits.filter(({ condition }) => condition === null)]) {
      const { outcome, child, endRevision } = callAt(keys, wait.key);
      if (child === null || family.some((job) => isSameJob(job, child))) continue;
      const queue = queuePrefixOf(utf8(child.queue));
      const id = utf8(child.id);
      const record = keys.get(`${queue}job/${id}`);
      const isOver =
        record === null ||
        (record.modRevision <= (endRevision ?? wait.revision) && endOf(keys, queue, id) !== null);
      const isChild =
        wait.condition === null
          ? (outcome !== null && isOver) || formerChildAt(keys, wait.key) !== null
          : parentWaitOf(keys, queue, id)?.key === wait.key;
      if (isChild) family.push(child);
    }
  }
  return family;
}

/** The keys of the waits that have received the job's result or error. */
export function copiesOfResult(keys: KeyView, job: JobErasureTarget): string[] {
  return keys.keysUnder('kvd/queue/').filter((key) => {
    const { outcome, child } = callAt(keys, key);
    return (outcome === 'done' || outcome === 'failed') && child !== null && isSameJob(child, job);
  });
}

/** From cluster version 12 on, the value that the erasure of this key leaves of a failure, or of a wait for a child that goes on. */
export function withoutErrorAt(keys: KeyView, key: string): string | null {
  const value = keys.get(key)?.value;
  if (value === undefined) return null;
  if (waitAt(keys, key)?.condition?.child !== undefined) return value;
  const [, queue, id] = /^kvd\/queue\/([^/]+)\/failed\/(.+)$/s.exec(key) ?? [];
  const isFailure = isLabel(queue) && isLabel(id);
  if (!isFailure && formerChildAt(keys, key)?.link.outcome !== 'failed') return null;
  const fields = [...jsonMembers(value)].filter(([name]) => name !== 'cause');
  const erased = isFailure ? 'error' : 'value';
  return joinJsonMembers(
    fields.map(([name, json]) => [name, name === erased ? '"its error was erased"' : json]),
  );
}

/** The child that the wait under this key names, and how that child has ended. */
export function callAt(
  keys: KeyView,
  key: string,
): {
  readonly outcome: string | null;
  readonly child: JobErasureTarget | null;
  readonly endRevision: number | null;
} {
  const wait = waitAt(keys, key);
  if (wait === null) return { outcome: null, child: null, endRevision: null };
  const fields = parseJsonRecord(keys.get(key)?.value.replace(/,"value":.*/s, '}'));
  const { queue, id } = (fields['child'] ?? {}) as Record<string, unknown>;
  const { endRevision, moveRevision } = fields;
  const decoded = (label: string): string => Buffer.from(label, 'latin1').toString();
  const isJob = isLabel(queue) && isLabel(id) && !queue.includes('/');
  return {
    outcome:
      ['done', 'failed', 'canceled'].find((each) => wait.condition === null && each === fields['outcome']) ??
      null,
    child: isJob ? { type: 'job', queue: decoded(queue), id: decoded(id) } : null,
    endRevision:
      isCount(endRevision) && moveRevision === wait.revision ? Math.min(endRevision, wait.revision) : null,
  };
}

function isSameJob(a: JobErasureTarget, b: JobErasureTarget): boolean {
  return a.queue === b.queue && a.id === b.id;
}
