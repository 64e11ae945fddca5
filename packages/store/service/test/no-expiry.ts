/** Stands in for the expiry barrier in tests whose keys have no TTL. */
import assert from 'node:assert/strict';
import { BY_REVISION } from '../src/expiry/expiry-time.js';
import type { StateReaderHandler } from '../src/requests/state-reader.js';

export const NO_EXPIRY: StateReaderHandler['expiry'] = {
  timeOf: () => BY_REVISION,
  mayBeginSnapshot: () => true,
  timeOfPage: () => BY_REVISION,
  onPage: () => undefined,
  wait: () => assert.fail('no key is due'),
};
