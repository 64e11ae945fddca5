/** The promises of docs/guide/GUARANTEES.md hold when features are combined at random. KVD_TEST_SEED=… repeats a run. */
import { test } from 'tap';
import { testSeed } from '../support/random.js';
import { scaled } from '../support/scale.js';
import { combine, type Feature } from './support/combine.js';
import { FEATURES } from './support/features.js';

const seed = testSeed();

test(`all features together keep their promises (KVD_TEST_SEED=${seed})`, async (t) => {
  const features = Object.keys(FEATURES) as Feature[];
  t.equal(await combine(t, { seed, replicas: 3, features, repetitions: scaled(1, 5) }), null);
});
