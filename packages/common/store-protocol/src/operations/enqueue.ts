/**
 * The `enqueue` operation of a transaction: adds a job to a queue. This file describes its wire formats (`number` is a
 * type number), permissions, JSON form and client builder; see operation.ts. There are several wire formats, because
 * options were added later: a job without them uses an older format.
 *
 * Errors raised here while a command is decoded can become its result, which is replicated state. All releases must
 * agree on those messages byte for byte, including the field names in them, so they must not be reworded.
 */
import {
  bool,
  codec,
  type Codec,
  fields as fieldsOf,
  type JsonObject,
  KvdError,
  optional,
  rejectField,
  str,
} from '@kvd/protocol';
import { checkText, boundedBytes } from '../commands/command-fields.js';
import { versionOf } from '../capabilities.js';
import { writeJson } from '../json/json-text.js';
import { checkName, nameCodec } from '../journal/journals.js';
import {
  DEFAULT_JOB_ATTEMPTS,
  DEFAULT_JOB_BACKOFF_MS,
  GROUP_NAME_BYTES_MAX,
  JOB_DATA_BYTES_MAX,
  JOB_ID_BYTES_MAX,
} from '../limits.js';
import { queuePrefix } from '../queue/queues.js';
import { checkLabel, labelCodec } from '../queue/waits.js';
import { newKeyPermission } from '../auth/required-permission.js';
import {
  checkJobOption,
  DEFAULT_JOB_ID_KEEP_MS,
  type EnqueueOptions,
  JOB_OPTION_NAMES,
  JOB_OPTIONS,
  JOB_PRIORITY_MAX,
  type JobOptionName,
  NAMED_OPTION_NAMES,
  type NamedOptionName,
  type NamedOptions,
  namedOptionsIn,
  partsPerUnitOf,
} from '../queue/job-options.js';
import { type TraceContext, traceContextCodec } from '../queue/trace-context.js';
import type { OperationDescription, ResultDescription } from './operation.js';

/** The less common options of a job, as they are sent to the cluster; see EnqueueOptions. 0 means not set. */
export interface ExtendedJobOptions {
  /** Jobs with a higher priority run first. */
  readonly priority: number;
  /** The job may not begin before this time, in ms since 1970. */
  readonly startMs: number;
  /** The timeout of each attempt, in ms. */
  readonly attemptTimeoutMs: number;
  /** How long the finished job is retained, in ms. */
  readonly keepMs: number;
}

/** Adds a job, unless one with the same id exists. */
export interface Enqueue {
  /** Identifies this kind of operation. */
  readonly type: 'enqueue';
  /** The name of the queue. */
  readonly queue: string;
  /** JSON in UTF-8. Replicas do not read it. */
  readonly data: Uint8Array;
  /** If empty, the state machine generates an id. */
  readonly id: string;
  /** The job may not start until this many ms have passed. */
  readonly delayMs: number;
  /** The maximum number of attempts. */
  readonly attempts: number;
  /** The delay in ms before the second attempt. */
  readonly backoffMs: number;
  /** The extended options. Absent if none of them is set, so that the older wire format can be used. */
  readonly terms?: ExtendedJobOptions;
  /** The job's group, or null for none. This and the next field are absent if neither is set. */
  readonly group?: string | null;
  /** The longest delay between two attempts in ms, or null for the default. */
  readonly maxBackoffMs?: number | null;
  /** The remaining options. Absent if none of them is set. Otherwise the three fields above are present too. */
  readonly named?: NamedOptions;
  /** The span that adds the job, if it is traced. All fields above are then present. */
  readonly trace?: TraceContext;
  /** @internal Names the place at which a handler adds the job, whose id and idempotency keys follow from that (rule J19). `named` is then present. */
  readonly identity?: string;
}

/** The result of `op.enqueue()`. */
export interface EnqueueDone {
  /** Identifies this kind of result. */
  readonly type: 'enqueued';
  /** The id of the job: the one that was given, or else the one that the cluster generated. */
  readonly id: string;
  /** False if a job with this id already exists. */
  readonly added: boolean;
}

/** How the result is encoded, on the wire and as JSON. */
const result: ResultDescription<EnqueueDone> = {
  type: 'enqueued',
  number: 6,
  fields: { id: str('id of a job', JOB_ID_BYTES_MAX), added: bool('added') },
  json: ({ id, added }) => ({ enqueue: { id, added } }),
  hasChanged: ({ added }) => added,
  bytesHint: ({ id }) => id.length,
};

export const jobId: Codec<string> = codec(
  (out, text) => {
    checkJobId(text);
    out.str(text, JOB_ID_BYTES_MAX);
  },
  (reader) => {
    const text = reader.readStr('id of a job', JOB_ID_BYTES_MAX);
    checkJobId(text);
    return text;
  },
);

/** An integer within these bounds, which are enforced on encoding as well as decoding. */
export function bounded(what: string, min: number, max: number): Codec<number> {
  const check = (number: number): number => {
    if (Number.isInteger(number) && number >= min && number <= max) return number;
    throw new KvdError('KVD_BAD_REQUEST', `${what}: ${number} is not a whole number from ${min} to ${max}`);
  };
  return codec(
    (out, number) => out.uint(check(number)),
    (reader) => check(reader.readUint(what)),
  );
}

function optionCodec(name: JobOptionName): Codec<number> {
  return codec(
    (out, number) => out.uint(checkJobOption(name, number)),
    (reader) => checkJobOption(name, reader.readUint(name)),
  );
}

/** Encoded as the distance from the highest priority, because the wire format has only unsigned integers. */
const priority: Codec<number> = codec(
  (out, number) => out.uint(JOB_PRIORITY_MAX - checkJobOption('priority', number)),
  (reader) => checkJobOption('priority', JOB_PRIORITY_MAX - reader.readUint('priority')),
);

const OPTION_NAME_BYTES_MAX = 64;

/** An array of names and numbers, alternating. */
export const namedOptionsCodec: Codec<NamedOptions> = codec(
  (out, options) => {
    const names = NAMED_OPTION_NAMES.filter((name) => options[name] !== undefined);
    out.array(2 * names.length);
    for (const name of names) {
      out.str(name, OPTION_NAME_BYTES_MAX);
      out.uint(Math.round(checkJobOption(name, options[name]) * partsPerUnitOf(name)));
    }
  },
  (reader) => {
    const length = reader.readArrayHeader(2 * NAMED_OPTION_NAMES.length, 'options of a job');
    if (length % 2 !== 0) return reader.refuse('an option of a job has no value');
    const options: { [Name in NamedOptionName]?: number } = {};
    for (let i = 0; i < length; i += 2) {
      const name = reader.readStr('option of a job', OPTION_NAME_BYTES_MAX) as NamedOptionName;
      if (!NAMED_OPTION_NAMES.includes(name)) return reader.refuse('a job has no such option');
      options[name] = checkJobOption(name, reader.readUint(name) / partsPerUnitOf(name));
    }
    return options;
  },
);

/** The fields that all wire formats have, in wire order. */
const baseFields = {
  queue: nameCodec('queue'),
  data: boundedBytes('data of a job', JOB_DATA_BYTES_MAX),
  id: jobId,
  delayMs: optionCodec('delayMs'),
  attempts: optionCodec('attempts'),
  backoffMs: optionCodec('backoffMs'),
};
const extendedOptionsCodec: Codec<ExtendedJobOptions> = fieldsOf<ExtendedJobOptions>({
  priority,
  startMs: optionCodec('startMs'),
  attemptTimeoutMs: optionCodec('attemptTimeoutMs'),
  keepMs: optionCodec('keepMs'),
});

/** All fields with a fixed place. */
export const allJobFields = {
  ...baseFields,
  terms: extendedOptionsCodec,
  group: optional(labelCodec('the name of a group', GROUP_NAME_BYTES_MAX)),
  maxBackoffMs: optional(optionCodec('maxBackoffMs')),
};

const identifiedJobFields = {
  ...allJobFields,
  named: namedOptionsCodec,
  identity: str('identity of a job', 64),
};

/** Fills in the fields that the older wire formats lack. */
export function withAllOptions(
  job: Enqueue,
): Enqueue & Required<Omit<Enqueue, 'named' | 'trace' | 'identity'>> {
  const {
    terms = { priority: 0, startMs: 0, attemptTimeoutMs: 0, keepMs: 0 },
    group = null,
    maxBackoffMs = null,
  } = job;
  return { ...job, terms, group, maxBackoffMs };
}

function buildEnqueue(queue: string, data: unknown, options: EnqueueOptions): Enqueue {
  const unknown = Object.keys(options).find(
    (name) => !(JOB_OPTION_NAMES as readonly string[]).includes(name),
  );
  if (unknown !== undefined)
    throw badRequest(`enqueue has no option '${unknown}'; valid options: ${JOB_OPTION_NAMES.join(', ')}`);
  checkName('queue', queue);
  const json = writeJson(data, 'data');
  const {
    id = '',
    delayMs = 0,
    attempts = DEFAULT_JOB_ATTEMPTS,
    backoffMs = DEFAULT_JOB_BACKOFF_MS,
  } = options;
  if (options.id !== undefined && id === '') throw badRequest('a job id must not be empty');
  checkJobId(id);
  const { priority = 0, startMs = 0, attemptTimeoutMs = 0 } = options;
  const keepMs = options.keepMs ?? (id === '' ? 0 : DEFAULT_JOB_ID_KEEP_MS);
  const hasExtendedOptions = [priority, startMs, attemptTimeoutMs, keepMs].some((each) => (each ?? 0) !== 0);
  const { group, maxBackoffMs } = options;
  if (group !== undefined) checkLabel('the name of a group', group, GROUP_NAME_BYTES_MAX);
  for (const name of NAMED_OPTION_NAMES) if (options[name] !== undefined) checkJobOption(name, options[name]);
  const named = namedOptionsIn(options);
  const hasWorkflowOptions = group !== undefined || maxBackoffMs !== undefined || named !== undefined;
  // Fields are assigned, because object spread is slower.
  const job: { -readonly [Field in keyof Enqueue]: Enqueue[Field] } = {
    type: 'enqueue',
    queue,
    data: Buffer.from(json),
    id,
    delayMs,
    attempts,
    backoffMs,
  };
  if (hasExtendedOptions || hasWorkflowOptions) job.terms = { priority, startMs, attemptTimeoutMs, keepMs };
  if (hasWorkflowOptions) {
    job.group = group ?? null;
    job.maxBackoffMs = maxBackoffMs ?? null;
  }
  if (named !== undefined) job.named = named;
  return job;
}

/** Parses the fields of `{ "enqueue": { "queue": "mail", "data": 7 } }` in a JSON transaction. */
export function readEnqueueJson(fields: JsonObject): Enqueue {
  const queue = readName(fields, 'queue');
  if (!fields.has('data')) rejectField(fields.pathOf('data'), 'is missing; it can be any JSON value');
  const data = fields.take('data');
  const options: EnqueueOptions = Object.fromEntries(
    JOB_OPTION_NAMES.filter((name) => fields.has(name)).map((name) => [name, readOption(fields, name)]),
  );
  fields.end(`queue, data, ${JOB_OPTION_NAMES.join(', ')}`);
  return buildEnqueue(queue, data, options);
}

function readOption(fields: JsonObject, name: JobOptionName): unknown {
  const { kind, range } = JOB_OPTIONS[name];
  if (kind === 'text') return readName(fields, name);
  if (kind !== 'fraction' && range[0] >= 0) return fields.nonNegativeInteger(name);
  const number = fields.take(name);
  fields.validate(name, () => checkJobOption(name, number));
  return number;
}

/** Reads the JSON field `name`, which must be a non-empty string, such as a queue name or a job id. */
export function readName(fields: JsonObject, name: string): string {
  const text = fields.take(name);
  return typeof text === 'string' && text !== ''
    ? text
    : rejectField(fields.pathOf(name), 'must be a non-empty string');
}

/** Validates a job id. An empty string means no id. */
export function checkJobId(text: string): void {
  if (typeof text !== 'string')
    throw badRequest(`the id of a job must be a string, not ${text === null ? 'null' : typeof text}`);
  // Fast path for printable ASCII.
  if (text.length <= JOB_ID_BYTES_MAX && /^[ -~]*$/.test(text)) return;
  if (/\p{Cc}/u.test(text) || !text.isWellFormed())
    throw badRequest('the id of a job is text without control characters');
  checkText('id of a job', text, JOB_ID_BYTES_MAX);
}

/** Validates the id of an existing job, which cannot be empty. */
export function checkGivenJobId(text: string): void {
  checkJobId(text);
  if (text === '') throw badRequest('a job id must not be empty');
}

function badRequest(message: string): KvdError {
  return new KvdError('KVD_BAD_REQUEST', message);
}

export const enqueue = {
  // The first encoding whose `matches` returns true, or that has no `matches`, is used. `clusterVersion` is the lowest
  // cluster version (the feature level that all members support) that accepts the encoding.
  encodings: [
    {
      number: 41,
      clusterVersion: versionOf('clean-cancellation'),
      fields: { ...identifiedJobFields, trace: traceContextCodec },
      matches: (operation) => operation.identity !== undefined && operation.trace !== undefined,
    },
    {
      number: 40,
      clusterVersion: versionOf('clean-cancellation'),
      fields: identifiedJobFields,
      matches: (operation) => operation.identity !== undefined,
    },
    {
      number: 34,
      clusterVersion: versionOf('trace-context'),
      fields: { ...allJobFields, named: namedOptionsCodec, trace: traceContextCodec },
      matches: (operation) => operation.trace !== undefined,
    },
    {
      number: 21,
      clusterVersion: versionOf('job-life-cycle'),
      fields: { ...allJobFields, named: namedOptionsCodec },
      matches: (operation) => operation.named !== undefined,
    },
    {
      number: 14,
      clusterVersion: versionOf('workflows'),
      fields: allJobFields,
      matches: (operation) => operation.group !== undefined,
    },
    {
      number: 9,
      clusterVersion: versionOf('jobs'),
      fields: { ...baseFields, terms: extendedOptionsCodec },
      matches: (operation) => operation.terms !== undefined,
    },
    { number: 8, clusterVersion: versionOf('journals'), fields: baseFields },
  ],
  // The state machine chooses the job's keys, so the client needs write permission for the queue's whole prefix.
  requiredPermissions: ({ queue }) => [newKeyPermission(queuePrefix(queue))],
  result,
  json: {
    enqueue: readEnqueueJson,
  },
  build: {
    /** Adds a job to a queue, unless one with the same id exists. */
    enqueue: (queue: string, data: unknown, options?: EnqueueOptions): Enqueue =>
      buildEnqueue(queue, data, options ?? {}),
  },
} satisfies OperationDescription<Enqueue, EnqueueDone>;
