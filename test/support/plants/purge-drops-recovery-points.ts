/** Planted bug: nothing from before an erasure remains restorable once the archive has been purged. */
import { ArchiveDirectory } from '@kvd/recovery';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

wrap(ArchiveDirectory.prototype, 'listRedacted', () => async () => ({ bases: [], segments: [] }));
