/** The property test finds bugs that release 0.5.0 had, when they are planted again. */
import { test } from 'tap';
import { compilePlant } from '../support/plant.js';
import { combine } from './support/combine.js';

const BUGS = [
  ['scan-by-own-clock', 'kvd', ['paged scan', 'revoke a lease'], /^paged scan: \S+ is absent/],
  [
    'restore-by-own-clock',
    'kvctl',
    ['renew keys', 'restore with kvctl'],
    /^restore with kvctl: \S+ is absent/,
  ],
  ['purge-drops-recovery-points', 'kvctl', ['erase', 'archive'], /^archive: kvctl restore-keys .* covers/s],
] as const;

for (const [name, program, features, finding] of BUGS) {
  test(`the planted bug ${name} is found`, async (t) => {
    const { NODE_OPTIONS = '' } = process.env;
    process.env.NODE_OPTIONS = (await compilePlant(name, [program])).nodeOption;
    t.teardown(() => void Object.assign(process.env, { NODE_OPTIONS }));
    t.match(await combine(t, { seed: 1, replicas: 1, features, repetitions: 20 }), finding);
  });
}
