// A temporary directory for one test file. It holds everything that the file and its processes leave behind, and is
// removed when the file has finished.
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { root } from './run.mjs';

/** Where tap creates the directories of `t.testdir()`. Their names begin with the path of the test file. */
const FIXTURES = path.join(root, '.tap/fixtures');

export class Scratch {
  /** Where TMPDIR points for the test file. */
  directory = fs.mkdtempSync(path.join(tmpdir(), 'kvd-test-'));

  /** @param file the test file, from the root */
  constructor(file) {
    this.fixtureName = file.replace(/[^\w.-]+/g, '-');
  }

  /** Kills the processes that still use this directory as TMPDIR. */
  killProcesses() {
    for (const pid of processesIn(this.directory)) {
      try {
        process.kill(pid, 'SIGKILL');
      } catch {
        // The process has already exited.
      }
    }
  }

  /** Kills those processes, then removes the directory and the file's tap fixtures. */
  remove() {
    this.killProcesses();
    const fixtures = (fs.existsSync(FIXTURES) ? fs.readdirSync(FIXTURES) : [])
      .filter((name) => name.startsWith(this.fixtureName))
      .map((name) => path.join(FIXTURES, name));
    for (const directory of [this.directory, ...fixtures])
      fs.rmSync(directory, { recursive: true, force: true, maxRetries: 10, retryDelay: 100 });
  }
}

/** Returns the processes whose TMPDIR is this directory or below it. Works only on Linux. */
function processesIn(directory) {
  if (!fs.existsSync('/proc/self/environ')) return [];
  const ids = fs.readdirSync('/proc').filter((name) => /^\d+$/.test(name));
  return ids.map(Number).filter((pid) => {
    try {
      const variables = fs.readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0');
      return variables.some((variable) => variable.startsWith(`TMPDIR=${directory}`));
    } catch {
      // The process has exited, or belongs to another user.
      return false;
    }
  });
}
