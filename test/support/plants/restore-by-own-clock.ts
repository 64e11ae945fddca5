/** Planted bug: a restore takes a past version whose expiry time has passed for a key that did not exist. */
import { KvdClient } from '@kvd/client';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(KvdClient.prototype, 'scan', (scan) => (options) => {
  const entries = scan(options);
  const iterator = entries[Symbol.asyncIterator]();
  return Object.assign(entries, {
    async *[Symbol.asyncIterator]() {
      for (let next = await iterator.next(); !next.done; next = await iterator.next())
        if ((next.value.expiresMs ?? Infinity) > Date.now()) yield next.value;
    },
  });
});
