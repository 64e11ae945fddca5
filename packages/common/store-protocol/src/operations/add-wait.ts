/**
 * The operations with which a running job begins to wait (WORKFLOWS.md): `add-wait` for a time or a signal, and
 * `call-job` for a child job. Neither frees the worker: a move to `suspended` does. See operation.ts.
 */
import { bool, checkOptionNames, JsonObject, KvdError, optional, record, uint } from '@kvd/protocol';
import { newKeyPermission } from '../auth/required-permission.js';
import { versionOf } from '../capabilities.js';
import { checkName, nameCodec } from '../journal/journals.js';
import { JOB_DELAY_MS_MAX, SIGNAL_NAME_BYTES_MAX, WAIT_NAME_BYTES_MAX } from '../limits.js';
import { queuePrefix } from '../queue/queues.js';
import { traceContextCodec } from '../queue/trace-context.js';
import { checkLabel, labelCodec } from '../queue/waits.js';
import {
  allJobFields,
  bounded,
  checkGivenJobId,
  type Enqueue,
  jobId,
  namedOptionsCodec,
  readEnqueueJson,
  readName,
  withAllOptions,
} from './enqueue.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** Identifies a wait of a running job. */
export interface WaitTarget {
  /** The name of the job's queue. */
  readonly queue: string;
  /** The id of the job. */
  readonly id: string;
  /** The operation has no effect unless the job is running under this claim. 0 matches any claim. */
  readonly claim: number;
  /** The name of the wait, which is unique within the job. A wait that exists is not added again. */
  readonly name: string;
}

/** Makes a running job wait for a signal, for a time, or for whichever comes first. */
export interface AddWait {
  /** Identifies this kind of operation. */
  readonly type: 'add-wait';
  /** The job, and the name of the wait. */
  readonly wait: WaitTarget;
  /** The name of the signal, or null for a sleep. */
  readonly signal: string | null;
  /** The wait ends after this many ms at the latest. Null: no limit. */
  readonly timeoutMs: number | null;
}

/** Adds a child job, and makes a running job wait for its end. The other fields describe the child. */
export interface CallJob
  extends Required<Omit<Enqueue, 'type' | 'named' | 'trace' | 'identity'>>,
    Pick<Enqueue, 'named' | 'trace'> {
  /** Identifies this kind of operation. */
  readonly type: 'call-job';
  /** The parent job, and the name of its wait. */
  readonly wait: WaitTarget;
}

/** Options of `op.wait()`. At least one is required. */
export interface WaitOptions {
  /** The name of the signal to wait for. */
  readonly signal?: string | undefined;
  /** The wait ends after this many ms at the latest. */
  readonly timeoutMs?: number | undefined;
}

/** The result of `op.wait()` and `op.call()`. */
export interface WaitAdded {
  /** Identifies this kind of result. */
  readonly type: 'wait-added';
  /** False if the job already has a wait with this name, or is not running under the claim. */
  readonly added: boolean;
}

const result: ResultDescription<WaitAdded> = {
  type: 'wait-added',
  number: 10,
  fields: { added: bool('added') },
  json: ({ added }) => ({ wait: added }),
  hasChanged: ({ added }) => added,
};

export const waitTarget = record<WaitTarget>('wait', {
  queue: nameCodec('queue'),
  id: jobId,
  claim: uint('claim'),
  name: labelCodec('the name of a wait', WAIT_NAME_BYTES_MAX),
});

function checkedTarget(target: WaitTarget): WaitTarget {
  const { queue, id, claim, name } = checkOptionNames('a wait', target, ['queue', 'id', 'claim', 'name']);
  checkName('queue', queue);
  checkGivenJobId(id);
  checkLabel('the name of a wait', name, WAIT_NAME_BYTES_MAX);
  return { queue, id, claim, name };
}

function readTarget(fields: JsonObject): WaitTarget {
  return {
    queue: readName(fields, 'queue'),
    id: readName(fields, 'id'),
    claim: fields.nonNegativeInteger('claim'),
    name: readName(fields, 'name'),
  };
}

function buildAddWait(target: WaitTarget, options: WaitOptions): AddWait {
  const { signal = null, timeoutMs = null } = checkOptionNames('wait', options, ['signal', 'timeoutMs']);
  if (signal !== null) checkLabel('the name of a signal', signal, SIGNAL_NAME_BYTES_MAX);
  else if (timeoutMs === null)
    throw new KvdError('KVD_BAD_REQUEST', 'a wait needs a signal, a timeoutMs, or both');
  return { type: 'add-wait', wait: checkedTarget(target), signal, timeoutMs };
}

function buildCallJob(target: WaitTarget, child: Enqueue): CallJob {
  if (child?.type !== 'enqueue')
    throw new KvdError('KVD_BAD_REQUEST', 'the child job must be the result of op.enqueue()');
  return { ...withAllOptions(child), type: 'call-job', wait: checkedTarget(target) };
}

/** A wait's duration is often computed from a deadline, so a negative one counts as 0, and a fraction is rounded up. */
export function waitDurationOf(what: string, ms: unknown): number {
  if (typeof ms === 'number' && ms <= JOB_DELAY_MS_MAX) return Math.max(0, Math.ceil(ms));
  throw new KvdError(
    'KVD_BAD_REQUEST',
    `${what}: ${String(ms)} is not a number of ms up to ${JOB_DELAY_MS_MAX} (366 days)`,
  );
}

/** @throws KvdError KVD_BAD_REQUEST: the child would wait for its parent's slot in their group, and the parent for it */
export function checkChildGroup(
  parent: { readonly queue: string; readonly group: unknown },
  child: Enqueue,
): void {
  if (child.queue !== parent.queue || !child.group || child.group !== parent.group) return;
  throw new KvdError(
    'KVD_BAD_REQUEST',
    `a child in its parent's queue and group '${child.group}' would wait for the parent forever; use another group or queue`,
  );
}

export const addWait = {
  encodings: [
    {
      number: 18,
      clusterVersion: versionOf('workflows'),
      fields: {
        wait: waitTarget,
        signal: optional(labelCodec('the name of a signal', SIGNAL_NAME_BYTES_MAX)),
        timeoutMs: optional(bounded('timeoutMs', 0, JOB_DELAY_MS_MAX)),
      },
    },
  ],
  requiredPermissions: ({ wait }) => [newKeyPermission(queuePrefix(wait.queue))],
  result,
  json: {
    wait: (fields) => {
      const target = readTarget(fields);
      const signal = fields.has('signal') ? readName(fields, 'signal') : undefined;
      const timeoutMs = fields.has('timeoutMs') ? fields.nonNegativeInteger('timeoutMs') : undefined;
      fields.end('queue, id, claim, name, signal, timeoutMs');
      return buildAddWait(target, { signal, timeoutMs });
    },
  },
  build: {
    /** Makes a running job wait for a signal or a time. For applications that process jobs without `queue.work()`. */
    wait: buildAddWait,
  },
} satisfies OperationDescription<AddWait, WaitAdded>;

export const callJob = {
  encodings: [
    {
      number: 35,
      clusterVersion: versionOf('trace-context'),
      fields: { wait: waitTarget, ...allJobFields, named: namedOptionsCodec, trace: traceContextCodec },
      matches: (operation) => operation.trace !== undefined,
    },
    {
      number: 22,
      clusterVersion: versionOf('job-life-cycle'),
      fields: { wait: waitTarget, ...allJobFields, named: namedOptionsCodec },
      matches: (operation) => operation.named !== undefined,
    },
    { number: 19, clusterVersion: versionOf('workflows'), fields: { wait: waitTarget, ...allJobFields } },
  ],
  requiredPermissions: ({ wait, queue }) => [
    newKeyPermission(queuePrefix(wait.queue)),
    newKeyPermission(queuePrefix(queue)),
  ],
  result,
  json: {
    call: (fields) => {
      const target = readTarget(fields);
      const child = readEnqueueJson(new JsonObject(fields.take('child'), fields.pathOf('child')));
      fields.end('queue, id, claim, name, child');
      return buildCallJob(target, child);
    },
  },
  build: {
    /**
     * Adds the job that `op.enqueue()` describes as a child of a running job, which waits for its end. For applications
     * that process jobs without `queue.work()`.
     */
    call: buildCallJob,
  },
} satisfies OperationDescription<CallJob, WaitAdded>;
