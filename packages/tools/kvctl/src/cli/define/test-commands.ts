/**
 * Defines the commands that test a cluster. `kvctl drill` injects faults into a test cluster and checks it, `kvctl
 * bench` measures performance, and `kvctl check` looks for consistency violations in a recorded history of requests.
 *
 * Each command is keyed by its usage string. Its `options` use the parsers of option-kinds.ts: `number(help, min,
 * max)`, `integerOr(help, default, min, max)`, `read(help, parse)` and `parsedOr(help, default, parse)`. Brackets at
 * the end of a help text give the default. `lazy(load, name)` imports the handler only when the command runs.
 */
import { FORMATS } from '@kvd/checker/formats';
import { VALUE_BYTES_MAX } from '@kvd/store-protocol';
import { SEED_MAX, WORKLOAD_NAMES, workloadOf } from '@kvd/load-generator';
import { usage } from '../../errors.js';
import {
  flag,
  fraction,
  optionalText,
  number,
  integerOr,
  oneOf,
  read,
  parsedOr,
  secondsAsMs,
  text,
} from '../option-kinds.js';
import { command, lazy, type CommandRows } from '../command-table.js';
import { AUTO, READ_OPTIONS } from './globals.js';

const DAY_SECONDS = 86_400;
const DAY_MS = 1_000 * DAY_SECONDS;
const DURATION_MS_MIN = 100;
const CONNECTIONS_MAX = 1_000;
const IN_FLIGHT_MAX = 65_536;
const RATE_MAX = 1_000_000;
const KEYS_MAX = 10_000_000;
const COUNT_MAX = 1_000_000_000;
const WATCHERS_MAX = 100_000;

const drills = () => import('../../commands/drill.js');

const report = optionalText('write an HTML page to this file');
/** Returns a parser that converts seconds to ms, and checks that the result is within these limits. */
const seconds =
  (minMs: number, maxMs: number) =>
  (input: string, name: string): number =>
    secondsAsMs(name, input, minMs, maxMs);

function timeLimitOf(input: string): number {
  const value = /^\d+(\.\d+)?$/.test(input) ? Number(input) : Number.NaN;
  if (value > 0 && value <= DAY_SECONDS) return value;
  throw usage(`--time-limit: '${input}' is not a number of seconds up to ${DAY_SECONDS}`);
}

export const TEST_COMMANDS: CommandRows = {
  'drill list': command({
    summary: 'list the drills',
    globalOptions: [],
    run: lazy(drills, 'drillList'),
  }),
  'drill run <name>': command({
    summary: 'run a drill',
    globalOptions: [],
    options: {
      name: text('a drill that kvctl drill list shows, or all'),
      replicas: number('number of replicas, 3 to 9 [depends on the drill]', 3, 9),
      seed: number('random seed for the faults and the client requests [random]', 0, SEED_MAX),
      duration: integerOr('inject faults for this many seconds in each drill [10]', 10, 1, 3_600),
      clients: integerOr('run this many clients; half of them are pinned to one replica [8]', 8, 1, 100),
      report,
    },
    epilogue: 'Exits with 1 when a drill failed.',
    run: lazy(drills, 'drillRun'),
  }),
  'bench <workload>': command({
    summary: 'measure throughput and latency',
    globalOptions: [...READ_OPTIONS, 'principal'],
    options: {
      workload: oneOf(WORKLOAD_NAMES, 'what to measure, as listed below'),
      rate: number('start this many operations per second (open loop) [closed loop]', 1, RATE_MAX),
      connections: integerOr('open this many connections [1]', 1, 1, CONNECTIONS_MAX),
      'in-flight': number(
        'keep at most this many operations in flight [64; with --rate 1024]',
        1,
        IN_FLIGHT_MAX,
      ),
      'value-size': number('write values of this many bytes [100; YCSB 1000]', 0, VALUE_BYTES_MAX),
      keys: integerOr('load this many keys first [10000]', 10_000, 1, KEYS_MAX),
      duration: read(
        'measure for this many seconds [10, or until --count]',
        seconds(DURATION_MS_MIN, DAY_MS),
      ),
      count: number('measure this many operations [until --duration]', 1, COUNT_MAX),
      'warm-up': parsedOr('run this many seconds before measuring [2]', '2', seconds(0, DAY_MS)),
      seed: integerOr('random seed for the operations and their keys [1]', 1, 0, SEED_MAX),
      reads: fraction('fraction of gets in the mixed workload, 0 to 1 [0.5]'),
      watchers: number('number of watches of all keys in the watch workload [1]', 1, WATCHERS_MAX),
      keep: flag('do not delete the keys afterwards'),
    },
    epilogue: [
      'Its keys are under bench/ and are removed afterwards.\n',
      'Workloads:',
      ...WORKLOAD_NAMES.map((name) => `  ${name.padEnd(8)}${workloadOf(name, undefined).description}`),
    ].join('\n'),
    run: lazy(() => import('../../commands/bench.js'), 'bench'),
  }),
  'check <file>': command({
    summary: 'check a recorded history for consistency violations',
    globalOptions: [],
    options: {
      file: text('the history; - reads it from stdin'),
      format: oneOf(FORMATS, `read the history as ${FORMATS.join(', ')} [auto: by how it begins]`, AUTO),
      report,
      'time-limit': parsedOr('give up after this many seconds, undecided [60]', '60', timeLimitOf),
    },
    epilogue:
      'Exits with 0 when the history is valid, 1 when it has a violation, 5 when undecided.\n' +
      'docs/internals/CHECKER.md describes the formats.',
    run: lazy(() => import('../../commands/check.js'), 'check'),
  }),
};
