import type { Revision } from '@kvd/protocol';
import { SnapshotRefusedError } from '@kvd/log-core';

/** The refusal of a snapshot under rule E4 of ERASURE.md. */
export class UnscrubbedSnapshotError extends SnapshotRefusedError {
  constructor(
    readonly scrubbedRevision: Revision,
    purgedRevision: Revision,
  ) {
    super(
      `the snapshot may contain erased values, so none of it was written: this replica has purged the erasures through revision ${purgedRevision}, and the sender has scrubbed them through revision ${scrubbedRevision}`,
    );
  }
}
