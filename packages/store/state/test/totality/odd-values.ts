/** Generators of keys and values that kvd itself never writes: malformed, deep, huge and wrongly typed. */
import { JOB_ID_BYTES_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX } from '@kvd/store-protocol';
import * as fc from 'fast-check';

const latin1 = (text: string): Buffer => Buffer.from(text, 'latin1');
const utf8 = (text: string): string => Buffer.from(text).toString('latin1');
const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth);
const digits = (number: number): string => String(number).padStart(16, '0');

/** Generates mostly `usual` values, so that an odd value is applied to a state in which it matters. */
export function mostly<T>(usual: fc.Arbitrary<T>, odd: fc.Arbitrary<T>, weight = 3): fc.Arbitrary<T> {
  return fc.oneof({ arbitrary: usual, weight }, { arbitrary: odd, weight: 1 });
}

/** The wall clock at the beginning of a generated log. */
export const START_MS = 1_700_000_000_000;

/** JSON of every type, at the limits of numbers, dates and nesting. One character stands for one byte. */
const FRAGMENTS = [
  'null',
  'true',
  '""',
  '"text"',
  '"1"',
  '[]',
  '{}',
  '[[1,1]]',
  '{"toString":1,"valueOf":1,"toJSON":1}',
  '0',
  '-0',
  '-1',
  '0.5',
  '1e400',
  '1e21',
  '1000001',
  '8640000000000001',
  '9007199254740991',
  '9007199254740993',
  '"\\ud800"',
  '"\\u0000"',
  '"\xff"',
  utf8('"名"'),
  '"__proto__"',
  nested(70),
  nested(1_101),
  nested(20_000),
  `${'{"a":'.repeat(5_000)}1${'}'.repeat(5_000)}`,
];

/** The fields of all records under `kvd/`, each with values that are valid for it. */
const FIELDS: Readonly<Record<string, readonly string[]>> = {
  data: ['{"n":1}'],
  attempts: ['3'],
  backoffMs: ['10'],
  attemptTimeoutMs: ['1000'],
  keepMs: ['0', '1000'],
  addedMs: [`${START_MS}`],
  priority: ['7', '-999999'],
  room: ['1', '1024'],
  worker: ['"w"', '"v"'],
  claim: ['1'],
  resumes: ['1'],
  cause: ['"{}"'],
  place: ['1', '2'],
  order: [`"${digits(1)}"`, `"+000001-${'9'.repeat(16)}"`],
  startMs: [`${START_MS}`],
  untilMs: [`${START_MS}`, '9'.repeat(16)],
  endMs: [`${START_MS}`],
  failedMs: [`${START_MS}`],
  error: ['"failed"'],
  result: ['1'],
  progress: ['1'],
  steps: ['{"a":1}'],
  cron: ['"* * * * *"', '"0 0 30 2 *"'],
  timeZone: ['"UTC"', '"Nowhere/Land"'],
  everyMs: ['1', '1000'],
  nextMs: ['0', `${START_MS}`],
  lastMs: [`${START_MS}`],
  jobs: ['1'],
  perMs: ['1', '1000'],
  id: ['"a"'],
  through: ['0'],
  type: ['"command"'],
  ['__proto__']: ['{"room":1}'],
};

/** The fields that each kind of key in a queue has. */
const RECORDS: Readonly<Record<string, readonly string[]>> = {
  job: ['data', 'attempts', 'backoffMs', 'attemptTimeoutMs', 'keepMs', 'addedMs'],
  running: ['worker', 'place', 'order', 'startMs', 'resumes'],
  suspended: ['place', 'worker', 'claim', 'untilMs'],
  resume: ['worker', 'claim'],
  failed: ['error', 'failedMs', 'place', 'order', 'startMs', 'cause'],
  done: ['untilMs', 'keepMs', 'endMs', 'startMs', 'result'],
  notes: ['progress', 'steps'],
  worker: ['room'],
  schedule: ['everyMs', 'nextMs', 'lastMs', 'attempts', 'backoffMs', 'priority', 'keepMs', 'data'],
  limit: ['jobs', 'perMs'],
};

const fragment = fc.constantFrom(...FRAGMENTS);

/** An object with these fields, some of which have a wrong value, and sometimes with extra fields. */
function recordWith(names: readonly string[]): fc.Arbitrary<string> {
  const field = (name: string) =>
    mostly(fc.constantFrom(...(FIELDS[name] ?? [])), fragment, 4).map((json) => `"${name}":${json}`);
  const further = fc.array(fc.constantFrom(...Object.keys(FIELDS)).chain(field), { maxLength: 2 });
  return fc.tuple(fc.tuple(...names.map(field)), further).map((fields) => `{${fields.flat().join()}}`);
}

const MALFORMED = [
  '',
  ' ',
  '{',
  '{"data":',
  '{"a":1}x',
  '\xef\xbb\xbf{}',
  '\xff\xfe\0',
  '\0',
  '{"data":1}\n{"data":2}',
  '1,"attempts":-1',
  '9'.repeat(400),
  '0x10',
  '9223372036854775807',
  '-9223372036854775808',
  '['.repeat(30_000),
  `[[${START_MS},9007199254740991],[9007199254740991,9007199254740991],[-1,-1]]`,
];

/** Values of exactly `bytes` bytes. */
function huge(bytes: number): readonly string[] {
  const filled = (head: string, fill: string, tail: string): string =>
    (head + fill.repeat(Math.floor((bytes - head.length - tail.length) / fill.length)) + tail).padEnd(bytes);
  return [
    filled('"', 'x', '"'),
    filled('"', '\xff', '"'),
    filled('"', '\\"', '"'),
    filled('[', '[1,1],', '0]'),
    filled('{"everyMs":1,"data":"', 'x', '"}'),
    filled('{"everyMs":1,"data":[', '1e9,', '0]}'),
    filled('{"cron":"', '1,', '1 * * * *"}'),
    filled('{"place":1,"worker":"', 'w', '"}'),
    nested(bytes / 2),
  ];
}

/** Any value of at most `bytesMax` bytes. */
export function oddValue(bytesMax = VALUE_BYTES_MAX): fc.Arbitrary<Buffer> {
  return fc
    .oneof(
      { weight: 6, arbitrary: fragment },
      { weight: 4, arbitrary: fc.constantFrom(...MALFORMED) },
      { weight: 3, arbitrary: fc.oneof(...Object.values(RECORDS).map(recordWith)) },
      { weight: 1, arbitrary: fc.constantFrom(...huge(bytesMax)) },
    )
    .map(latin1);
}

/** Names that a command accepts for a queue or a journal, and for a job. */
export const name = mostly(
  fc.constant('q'),
  fc.constantFrom('r', ' ', '__proto__', '\ufffd', '名'.repeat(85), 'n'.repeat(256)),
  8,
);
export const jobId = mostly(
  fc.constantFrom('a', 'b'),
  fc.constantFrom('a b', 'a/b', '__proto__', '\u2028', '名'.repeat(341), 'i'.repeat(JOB_ID_BYTES_MAX)),
  6,
);

/** A part of a key that no command accepts as a name. */
const oddPart = fc.constantFrom(
  '',
  '\0',
  '\n',
  '\xff',
  '\xc3',
  '\xff'.repeat(700),
  'k'.repeat(KEY_BYTES_MAX),
);
const namePart = mostly(name.map(utf8), oddPart, 12);
const idPart = mostly(jobId.map(utf8), oddPart, 6);
const number = fc.constantFrom(
  ...[0, 1, 2, 3, START_MS, 1e15 - 1, 2 ** 53 - 1].map(digits),
  '9'.repeat(16),
  '1',
);
const rank = fc.constantFrom('', '', '+000000-', ':999999-');
const workerName = mostly(fc.constantFrom('w', 'v'), oddPart, 6);

/** The key made of these parts, truncated to the maximum key length. */
function keyOf(...parts: readonly (string | fc.Arbitrary<string>)[]): fc.Arbitrary<Buffer> {
  const each = parts.map((part) => (typeof part === 'string' ? fc.constant(part) : part));
  return fc.tuple(...each).map((texts) => latin1(texts.join('').slice(0, KEY_BYTES_MAX)));
}

const inQueue = (...parts: readonly (string | fc.Arbitrary<string>)[]) =>
  keyOf('kvd/queue/', namePart, '/', ...parts);
const anyValue = oddValue();
const likeRecord = (kind: string) => mostly(recordWith(RECORDS[kind] ?? []).map(latin1), anyValue);
const likeId = mostly(idPart.map(latin1), anyValue);
const entry = (key: fc.Arbitrary<Buffer>, value = anyValue) => fc.record({ key, value });

const KINDS_OF_JOB = [
  'tries',
  'error',
  'scheduled',
  'step',
  'started',
  'crashes',
  'group',
  'suspended',
  'resume',
  'parent',
  'wait',
  'signal',
  'concurrency',
  'unknown',
];
const contender = fc.constantFrom(digits(1), `${digits(2)}-0`, `${digits(3)}-${'9'.repeat(400)}`, '-shared');

/** A key of any kind under `kvd/`, with a value that is either nearly valid for it or arbitrary. */
export const reservedEntry = fc.oneof(
  ...['job', 'running', 'suspended', 'resume', 'failed', 'done', 'notes', 'schedule', 'schedule'].map(
    (kind) => entry(inQueue(`${kind}/`, idPart), likeRecord(kind)),
  ),
  entry(inQueue('schedule/', idPart), recordWith(['cron', 'timeZone', 'nextMs']).map(latin1)),
  entry(inQueue(fc.constantFrom(...KINDS_OF_JOB), '/', idPart)),
  entry(inQueue(fc.constantFrom(...KINDS_OF_JOB), '/', idPart)),
  entry(inQueue('step/', idPart, fc.constantFrom('/', '\0', '\n', ' '), idPart)),
  entry(inQueue('worker/', workerName), likeRecord('worker')),
  entry(inQueue('offline/', workerName)),
  entry(inQueue('ready/', rank, number), likeId),
  entry(inQueue('later/', number, '-', rank, number), likeId),
  entry(inQueue('limit'), likeRecord('limit')),
  entry(inQueue(fc.constantFrom('paused', 'begun', 'begun', 'job', 'schedule', 'ready', 'worker', ''))),
  entry(keyOf('kvd/journal/', namePart, '/', mostly(number, oddPart))),
  entry(
    keyOf('kvd/object/', namePart, '/', fc.constantFrom('log/', 'log/head', 'copy/', 'snapshot/'), number),
  ),
  entry(
    keyOf('kvd/', fc.constantFrom('lock', 'election', 'semaphore', 'group'), '/', namePart, '/', contender),
  ),
  entry(keyOf('kvd/', fc.constantFrom('', 'queue', 'queue/', 'journal/', 'object/', 'console/'), oddPart)),
);

/** Any key, reserved or not. */
export const anyKey = mostly(
  reservedEntry.map(({ key }) => key),
  fc.constantFrom('k', '\0', '\xff', '\xff'.repeat(KEY_BYTES_MAX), 'kvd0').map(latin1),
);
