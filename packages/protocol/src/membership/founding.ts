/**
 * The founding list (the initial cluster membership, used for bootstrap): `ID=HOST:PORT,…`, where the entry of a
 * witness (a member that votes but never leads) ends in `/witness`. Addresses may change later; the initial ids and
 * roles may not.
 */

/** Ends the entry of a witness. Addresses contain no slash. */
export const WITNESS_SUFFIX = '/witness';

/**
 * The ids and roles in a founding list, sorted by id: `1,2,3/witness`. They are equal for two lists that describe the
 * same initial cluster.
 */
export function foundingMembers(founding: string): string {
  return founding
    .split(',')
    .map((member) => ({ id: Number(member.split('=')[0]), witness: member.endsWith(WITNESS_SUFFIX) }))
    .sort((a, b) => a.id - b.id)
    .map(({ id, witness }) => `${id}${witness ? WITNESS_SUFFIX : ''}`)
    .join(',');
}

/**
 * Returns whether such a list of ids and roles matches these members. It may omit non-voting members, which `--peers`
 * cannot describe.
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
