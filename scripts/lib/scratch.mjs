// A temporary folder for one test file: it holds all that the file and its processes leave behind, and goes with it.
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { root } from './run.mjs';

/** Where tap makes the folders of `t.testdir()`. Their names begin with the path of the test file. */
const FIXTURES = path.join(root, '.tap/fixtures');

export class Scratch {
  /** Where TMPDIR points for the test file. */
  directory = fs.mkdtempSync(path.join(tmpdir(), 'kvd-test-'));

  /** @param file the test file, from the root */
  constructor(file) {
    this.fixtureName = file.replace(/[^\w.-]+/g, '-');
  }

  /** Ends what still runs with this folder as its TMPDIR. Then removes the folder, and those that tap made for the file. */
  remove() {
    for (const pid of processesIn(this.directory)) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // It has ended.
      }
    }
    const fixtures = (fs.existsSync(FIXTURES) ? fs.readdirSync(FIXTURES) : [])
      .filter((name) => name.startsWith(this.fixtureName))
      .map((name) => path.join(FIXTURES, name));
    for (const folder of [this.directory, ...fixtures])
      fs.rmSync(folder, { recursive: true, force: true, maxRetries: 10, retryDelay: 100 });
  }
}

/** Processes whose TMPDIR is the folder or lies in it. Only Linux tells. */
function processesIn(directory) {
  if (!fs.existsSync('/proc/self/environ')) return [];
  const ids = fs.readdirSync('/proc').filter((name) => /^\d+$/.test(name));
  return ids.map(Number).filter((pid) => {
    try {
      const variables = fs.readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
      return variables.some((variable) => variable.startsWith(`TMPDIR=${directory}`));
    } catch {
      // Ended meanwhile, or somebody else's.
      return false;
    }
  });
}
