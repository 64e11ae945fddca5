// The results of the latest run of each suite, with which `--resume` and `--failed` continue it. A result is appended when its
// file ends, so the record survives a runner that is killed.
import fs from 'node:fs';
import path from 'node:path';
import { root } from './run.mjs';

const DIRECTORY = path.join(root, 'test/.results');

export class RunRecord {
  #file;
  /** The latest result of each task, by its name. */
  results = new Map();
  /** The run's KVD_TEST_SEED, or undefined if it has the fixed seeds. */
  seed;

  constructor(suite) {
    this.#file = path.join(DIRECTORY, `${suite}.jsonl`);
  }

  /** Replaces the suite's record with an empty one. */
  static begin(suite, seed) {
    const record = new RunRecord(suite);
    record.seed = seed;
    fs.mkdirSync(DIRECTORY, { recursive: true });
    fs.writeFileSync(record.#file, JSON.stringify({ seed }));
    return record;
  }

  /** Returns null if the suite has no record. */
  static read(suite) {
    const record = new RunRecord(suite);
    if (!fs.existsSync(record.#file)) return null;
    const [header, ...entries] = fs.readFileSync(record.#file, 'utf8').split('\n').flatMap(parseLine);
    if (header === undefined) return null;
    record.seed = header.seed;
    for (const { task, ...result } of entries) record.results.set(task, result);
    return record;
  }

  add(task, result) {
    this.results.set(task, result);
    // The line break comes first, so that a line which was cut short does not spoil the next one.
    fs.appendFileSync(this.#file, `\n${JSON.stringify({ task, ...result })}`);
  }
}

function parseLine(line) {
  try {
    return [JSON.parse(line)];
  } catch {
    return [];
  }
}
