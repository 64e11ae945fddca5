/** Tells the user that a range deletion has reached into the system keyspace without naming it. */
import { crossesSystemKeyspace, type TxnParts } from '@kvd/protocol';

export const SYSTEM_KEYS_WARNING =
  'warning: this deletion includes keys below kvd/, which hold jobs, journals and locks; ' +
  'kvctl restore-keys kvd/ --revision N brings jobs and journals back while their history lasts';

/** True if the branch that a transaction has run deserves the warning. */
export function deletesSystemKeys({ success, failure }: TxnParts, succeeded: boolean): boolean {
  return (succeeded ? success : failure).some(
    (operation) => operation.type === 'delete-range' && crossesSystemKeyspace(operation),
  );
}
