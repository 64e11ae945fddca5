/** Planted bug: nothing from before an erasure remains restorable once the archive has been purged. */
import { ArchiveDirectory } from '@kvd/archive';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(
  ArchiveDirectory.prototype,
  'list',
  (list) =>
    async function (this: ArchiveDirectory, extensions) {
      return extensions?.base === 'redacted' ? { bases: [], segments: [] } : list.call(this, extensions);
    },
);
