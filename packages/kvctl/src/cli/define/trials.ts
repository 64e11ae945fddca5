/** The commands that try a cluster, or judge what one did: chaos, drills, measurements, recorded histories. */
import { FORMATS } from '@kvd/checker/formats';
import { VALUE_BYTES_MAX } from '@kvd/protocol';
import { SEED_MAX, WORKLOAD_NAMES, workloadOf } from '@kvd/trials';
import { usage } from '../../errors.js';
import {
  flag,
  fraction,
  maybe,
  number,
  numberOr,
  oneOf,
  read,
  readOr,
  secondsAsMs,
  text,
} from '../option-kinds.js';
import { REPLICA_ID_MAX } from '../peers.js';
import { command, late, type Rows } from '../table.js';
import { ASKS, AUTO, READS } from './globals.js';

const HOUR_MS = 3_600_000;
const DAY_SECONDS = 86_400;
const DAY_MS = 1_000 * DAY_SECONDS;
const DURATION_MS_MIN = 100;
const CONNECTIONS_MAX = 1_000;
const IN_FLIGHT_MAX = 65_536;
const RATE_MAX = 1_000_000;
const KEYS_MAX = 10_000_000;
const COUNT_MAX = 1_000_000_000;
const WATCHERS_MAX = 100_000;

const chaos = () => import('../../commands/chaos.js');
const drills = () => import('../../commands/drill.js');

const replica = (describe: string) => number(describe, 1, REPLICA_ID_MAX);
const report = maybe('write an HTML page to this file');
const seconds =
  (minMs: number, maxMs: number) =>
  (given: string, name: string): number =>
    secondsAsMs(name, given, minMs, maxMs);

function timeLimitOf(given: string): number {
  const value = /^\d+(\.\d+)?$/.test(given) ? Number(given) : Number.NaN;
  if (value > 0 && value <= DAY_SECONDS) return value;
  throw usage(`--time-limit: '${given}' is not a number of seconds up to ${DAY_SECONDS}`);
}

export const CHAOS: Rows = {
  'chaos show': command({
    about: 'show the settings',
    uses: ASKS,
    isDefault: true,
    has: { replica: replica('show those of this replica [all replicas]') },
    run: late(chaos, 'chaosShow', 'replica'),
  }),
  'chaos set': command({
    about: 'change settings of a replica',
    uses: ASKS,
    has: {
      replica: replica('change this replica (required)'),
      'fail-rate': fraction('fail with this probability at each try, 0 to 1'),
      'interval-ms': number('try to fail every so many ms', 10, HOUR_MS),
      'down-ms': number('keep a role down for this many ms', 1, HOUR_MS),
      roles: maybe('choose which roles fail: a list of acceptor, learner, proposer'),
      off: flag('stop the failures'),
    },
    more: 'Settings that are not given stay as they are.',
    run: late(chaos, 'chaosSet'),
  }),
  'chaos campaign': command({
    about: 'make a replica compete for leadership now',
    uses: ASKS,
    has: { replica: replica('choose the replica (required)') },
    run: late(chaos, 'chaosCampaign', 'replica'),
  }),
};

export const TRIALS: Rows = {
  'drill list': command({
    about: 'explain every drill in a sentence',
    uses: [],
    run: late(drills, 'drillList'),
  }),
  'drill run <name>': command({
    about: 'run a drill',
    uses: [],
    has: {
      name: text('a drill that kvctl drill list shows, or all'),
      replicas: number('run this many replicas, 3 to 9 [each drill has its own number]', 3, 9),
      seed: number('repeat the choices of a run: what is hit, what clients ask [random]', 0, SEED_MAX),
      duration: numberOr('inflict faults for this many seconds in each drill [10]', 10, 1, 3_600),
      clients: numberOr('run this many clients; half of them stay with one replica [8]', 8, 1, 100),
      report,
    },
    more: 'Exits with 1 when a drill failed.',
    run: late(drills, 'drillRun'),
  }),
  'bench <workload>': command({
    about: 'measure throughput and latencies',
    uses: [...READS, 'principal'],
    has: {
      workload: oneOf(WORKLOAD_NAMES, 'what to measure, as listed below'),
      rate: number(
        'begin this many operations a second, whatever is under way [as soon as others end]',
        1,
        RATE_MAX,
      ),
      connections: numberOr('open this many connections [1]', 1, 1, CONNECTIONS_MAX),
      'in-flight': number(
        'keep at most this many operations under way [64; with --rate 1024]',
        1,
        IN_FLIGHT_MAX,
      ),
      'value-size': number('write values of this many bytes [100; YCSB 1000]', 0, VALUE_BYTES_MAX),
      keys: numberOr('load this many keys first [10000]', 10_000, 1, KEYS_MAX),
      duration: read(
        'measure for this many seconds [10, or until --count]',
        seconds(DURATION_MS_MIN, DAY_MS),
      ),
      count: number('measure this many operations [until --duration]', 1, COUNT_MAX),
      'warm-up': readOr('run this many seconds before measuring [2]', '2', seconds(0, DAY_MS)),
      seed: numberOr('choose the operations and their keys [1]', 1, 0, SEED_MAX),
      reads: fraction('set the share of gets in mixed, 0 to 1 [0.5]'),
      watchers: number('open this many watches of all keys in watch [1]', 1, WATCHERS_MAX),
      keep: flag('leave the keys there'),
    },
    more: [
      'Its keys are under bench/ and are removed afterwards.\n',
      'Workloads:',
      ...WORKLOAD_NAMES.map((name) => `  ${name.padEnd(8)}${workloadOf(name, undefined).about}`),
    ].join('\n'),
    run: late(() => import('../../commands/bench.js'), 'bench'),
  }),
  'check <file>': command({
    about: 'check a recorded history for errors',
    uses: [],
    has: {
      file: text('the history; - reads it from stdin'),
      format: oneOf(FORMATS, `read the history as ${FORMATS.join(', ')} [auto: by its first line]`, AUTO),
      report,
      'time-limit': readOr('give up after this many seconds, undecided [60]', '60', timeLimitOf),
    },
    more:
      'Exits with 0 when the history is right, 1 when it is wrong, 5 when undecided.\n' +
      'docs/internals/CHECKER.md describes the formats.',
    run: late(() => import('../../commands/check.js'), 'check'),
  }),
};
