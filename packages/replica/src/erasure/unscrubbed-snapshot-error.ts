/** The refusal of a snapshot under rule E4 of ERASURE.md. Neither the snapshot nor the receiver's disk is damaged. */
export class UnscrubbedSnapshotError extends Error {
  constructor() {
    super('the snapshot may contain erased values that this replica has already purged');
  }
}
