/**
 * Compares lists of initial members. The list with which a cluster is bootstrapped (the initial cluster) has the
 * form `ID=HOST:PORT,…`. The entry of a witness (a member that votes but never leads) ends in `/witness`. Addresses may
 * change later; the initial ids and roles may not.
 */

/** Ends the entry of a witness. Addresses contain no slash. */
export const WITNESS_SUFFIX = '/witness';

/**
 * Reduces a list of initial members to its ids and roles, sorted by id: `1,2,3/witness`. Two lists that describe the
 * same initial cluster give the same text.
 */
export function initialIdsAndRoles(initialCluster: string): string {
  return initialCluster
    .split(',')
    .map((member) => ({ id: Number(member.split('=')[0]), witness: member.endsWith(WITNESS_SUFFIX) }))
    .sort((a, b) => a.id - b.id)
    .map(({ id, witness }) => `${id}${witness ? WITNESS_SUFFIX : ''}`)
    .join(',');
}

/**
 * Returns whether `list`, in the form that initialIdsAndRoles() returns, names exactly these members. The list may omit
 * learners, which the `--peers` flag cannot describe.
 */
export function matchesMembers(
  list: string,
  members: readonly { readonly replicaId: number; readonly role: string }[],
): boolean {
  const entries = list.split(',');
  const listed = members.filter(({ replicaId, role }) =>
    entries.includes(`${replicaId}${role === 'witness' ? WITNESS_SUFFIX : ''}`),
  );
  return (
    listed.length === entries.length &&
    members.every((each) => each.role === 'learner' || listed.includes(each))
  );
}
