/** Reads the tables of LIMITS.md, so that the tests use the figures that users see. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { root } from '../../support/cluster.js';

const UNITS: Readonly<Record<string, number>> = {
  KiB: 2 ** 10,
  MiB: 2 ** 20,
  GiB: 2 ** 30,
  second: 1_000,
  minute: 60_000,
  hour: 3_600_000,
  day: 86_400_000,
  year: 366 * 86_400_000,
};
const FIGURE = new RegExp(`(\\d+(?:[,.]\\d+)*)(?: (${Object.keys(UNITS).join('|')}))?`, 'g');

export interface Row {
  readonly item: string;
  readonly limit: string;
  /** The numbers in `limit`, with sizes in bytes and durations in ms. */
  readonly figures: readonly number[];
}

export function readRows(): Row[] {
  const page = readFileSync(path.join(root, 'docs/reference/LIMITS.md'), 'utf8');
  return [...page.matchAll(/^\| (?!item \|)(.+?) \| (.+) \|$/gm)].map(([, item = '', limit = '']) => ({
    item,
    limit,
    figures: [...limit.matchAll(FIGURE)].map(
      ([, digits = '', unit = '']) => Number(digits.replaceAll(',', '')) * (UNITS[unit] ?? 1),
    ),
  }));
}
