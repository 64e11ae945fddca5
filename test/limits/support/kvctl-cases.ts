/** The cases for the limits of kvctl and the files that it loads. */
import { parseTopology } from '../../../packages/tools/kvctl/src/cluster/topology.js';
import { envVariable } from '../../../packages/tools/kvctl/src/program/emit-each.js';
import { kvctlBin, runProgram } from '../../support/cluster.js';
import { bound, type CasesOfRows, check, large, testedBy, textBound, times } from './cases.js';
import { parseFile } from './subjects.js';
import { bytes, MEGABYTE, replica, smallKeys } from './fixture.js';

const nested = (levels: number): string => `${'['.repeat(levels)}1${']'.repeat(levels)}`;

export const KVCTL_CASES: CasesOfRows = {
  // Files for kvctl load
  'file size': (whole, line) => [
    bound(whole, /may be larger than/, (size) => parseFile('a.env', '#'.padEnd(size)), { far: 2 * whole }),
    bound(
      line,
      /longer than/,
      (size) => parseFile('a.jsonl', `{"key":"b","value":""}\n${'{"key":"a","value":""'.padEnd(size - 1)}}`),
      { far: 8 * line },
    ),
  ],
  nesting: (inSettings, inJson) => [
    bound(inSettings, /nest/, (levels) => parseFile('a.yaml', `${'- '.repeat(levels)}a`), { far: 500_000 }),
    bound(inSettings, /nest/, (levels) => parseFile('a.toml', `${'a.'.repeat(levels - 1)}a = 1`), {
      far: 10_000,
    }),
    bound(inJson, /levels/, (levels) => parseFile('a.json', `{"a":${nested(levels - 1)}}`), { far: 1e7 }),
  ],
  'entries, rows or settings, including empty ones': (max) => [
    testedBy('packages/tools/kvctl/test/load-refusals.ci.test.ts', 'many.env'),
    large(bound(max, /entries/, (count) => parseFile('a.env', 'A=1\n'.repeat(count)), { far: 7e6 })),
  ],
  'columns of a table': (max) =>
    bound(max, /columns/, (count) => parseFile('a.csv', `key,value\na${','.repeat(count - 1)}`), {
      far: 3e7,
    }),
  'values in a JSON document': (max) =>
    large(
      bound(
        max,
        /values/,
        (count) => parseFile('a.json', `[{"key":"a","value":"","more":[${'0,'.repeat(count - 6)}0]}]`),
        { far: 1.5e7 },
      ),
    ),
  'keys and values of all settings': (max) =>
    bound(
      Math.floor(max / 1e6),
      /expand to more/,
      (count) => parseFile('a.yaml', `a: &a ${MEGABYTE}\nb: [${'*a,'.repeat(count - 1)}]`),
      { far: 100_000 },
    ),
  'indicators in YAML (commas, opening brackets, and `:`, `-` or `?` before a space)': (max) => [
    testedBy('packages/tools/kvctl/test/load-refusals.ci.test.ts', 'long.yaml'),
    large(bound(max, /indicators/, (count) => parseFile('a.yaml', '- a\n'.repeat(count)), { far: 7e6 })),
  ],
  'names that the merge keys of a YAML file copy': (max) =>
    large(
      bound(
        max / 1_000,
        /merge/,
        (count) =>
          parseFile(
            'a.yaml',
            `a: &a {${times(1_000, (i) => `k${i}: 1`).join()}}\nb:\n${'- <<: *a\n'.repeat(count)}`,
          ),
        { overhead: 1 },
      ),
    ),
  'tokens in TOML (names, values and punctuation)': (max) =>
    large(
      bound(
        max / 3,
        /tokens of TOML/,
        (count) => parseFile('a.toml', times(count, (i) => `k${i}=1\n`).join('')),
        { far: max },
      ),
    ),
  'a string or number in TOML': (max) =>
    bound(max, /at most/, (length) => parseFile('a.toml', `a = "${'x'.repeat(length - 2)}"`), { far: 3e7 }),

  // Other limits of kvctl
  'entries that `SCAN` lists in a script': (max) =>
    check(async (t) => {
      await smallKeys(0);
      const { stdout } = await runProgram(
        kvctlBin,
        ['run', '-', '-e', replica.cluster.address(1), '--timeout', '60000'],
        { input: 'SCAN small/\n' },
      );
      t.equal(stdout.match(/^ {2}small\//gm)?.length, max);
    }),
  'value that is passed to a program in an environment variable': (max) =>
    textBound(max, /left out/, (value) => {
      if (envVariable('V', bytes(value))['V'] !== value) throw new Error('it is left out');
    }),
  'replicas with which a local cluster starts': (max) =>
    bound(max, /at most/, (count) => parseTopology(`a=${count}`), { far: 1e12 }),
  'simulated round trip between its sites': (max) =>
    bound(max, /exceeds the maximum/, (ms) => parseTopology('a=1,b=1', `a-b=${ms}`)),
};
