// The recorded durations of test files. Starting the longest first keeps all cores busy until the end of a run.
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';

const FILE = path.join(root, 'test/durations.json');
/** Shorter files are not recorded, because their order makes no difference. */
const SECONDS_MIN = 5;

export function longestFirst(files) {
  const seconds = readDurations();
  return files.toSorted((a, b) => (seconds[b] ?? 0) - (seconds[a] ?? 0));
}

/** Records new measurements, keeps the others, and drops those of files that no longer exist. */
export function saveDurations(measuredMs, allFiles) {
  const seconds = readDurations();
  for (const [file, ms] of measuredMs) seconds[file] = Math.round(ms / 1_000);
  const entries = allFiles
    .filter((file) => seconds[file] >= SECONDS_MIN)
    .map((file) => [file, seconds[file]]);
  fs.writeFileSync(FILE, `${JSON.stringify(Object.fromEntries(entries), null, 2)}\n`);
}

function readDurations() {
  return fs.existsSync(FILE) ? JSON.parse(fs.readFileSync(FILE, 'utf8')) : {};
}
