import type { Revision } from '@kvd/store-protocol';
import { SnapshotRefusedError } from '@kvd/log-core';

/** The refusal of a snapshot under rule E4 of ERASURE.md. */
export class UnvacuumedSnapshotError extends SnapshotRefusedError {
  constructor(
    readonly vacuumedRevision: Revision,
    purgedRevision: Revision,
  ) {
    super(
      `the snapshot may contain erased values, so none of it was written: this replica has purged the erasures through revision ${purgedRevision}, and the sender has vacuumed them through revision ${vacuumedRevision}`,
    );
  }
}
