/** A few random runs of the log with an application's machine. application-seeds.test.ts has more machines, and planted bugs. */
import { type Application, runApplication } from '@kvd/sim';
import { test } from 'tap';
import { testSeeds } from '../support/random.js';
import { deposit, HoldingLedger } from './support/ledger.js';

const APPLICATIONS: Record<string, Application> = {
  'in memory': { machine: () => new HoldingLedger(), command: deposit },
  'with storage of its own': {
    machine: ({ storage }) => new HoldingLedger(storage),
    command: deposit,
    usesStorage: true,
  },
};

for (const [name, application] of Object.entries(APPLICATIONS))
  test(`random runs pass with a machine ${name}`, async (t) => {
    // Ten consecutive seeds have each kind of plan.
    for (const seed of testSeeds(10))
      t.equal((await runApplication(application, seed)).violation, null, `seed ${seed}`);
  });
