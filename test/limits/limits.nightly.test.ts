/**
 * Every row of LIMITS.md is tested at its limit and far past it, with the figures that the page gives. After each case, neither
 * the replica nor this process, which holds the clients, may have exceeded a cap on memory. A row without a case fails.
 */
import t from 'tap';
import { IS_FULL_RUN } from '../support/scale.js';
import { MIB } from './support/cases.js';
import { readRows } from './support/page.js';
import { DATA_CASES } from './support/data-cases.js';
import { JOB_CASES } from './support/job-cases.js';
import { MACHINE_CASES } from './support/machine-cases.js';
import { SERVER_CASES } from './support/server-cases.js';
import { KVCTL_CASES } from './support/kvctl-cases.js';
import { replica } from './support/fixture.js';

/** It includes garbage, and the pages of LevelDB's files that are mapped into memory. */
const MEMORY_CAP_BYTES = 1536 * MIB;
const LARGE_MEMORY_CAP_BYTES = 4096 * MIB;

const CASES = { ...DATA_CASES, ...JOB_CASES, ...MACHINE_CASES, ...SERVER_CASES, ...KVCTL_CASES };
const rows = readRows().filter(({ limit }) => !/^(no fixed limit|not enforced)/.test(limit));

t.test('every row has a case, and every case a row', async (t) => {
  t.same(Object.keys(CASES).sort(), rows.map(({ item }) => item).sort());
});

// The system reports only the peak of a process's memory, so the large cases come last.
for (const isLarge of IS_FULL_RUN ? [false, true] : [false])
  for (const { item, figures } of rows) {
    const cases = [CASES[item]?.(...figures) ?? []]
      .flat()
      .filter((each) => (each.isLarge ?? false) === isLarge);
    if (cases.length === 0) continue;
    t.test(isLarge ? `large: ${item}` : item, async (t) => {
      for (const each of cases) await each.run(t);
      const cap = isLarge ? LARGE_MEMORY_CAP_BYTES : MEMORY_CAP_BYTES;
      const peaks = { replica: replica.peakBytes, clients: 1024 * process.resourceUsage().maxRSS };
      for (const [name, peak] of Object.entries(peaks))
        t.ok(peak <= cap, `${name}: ${Math.round(peak / MIB)} MiB`);
    });
  }
