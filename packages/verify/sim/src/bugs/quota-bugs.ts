/**
 * Planted bugs in quotas: miscounted usage, and limits that are not enforced.
 *
 * Each is a deliberate defect that the simulator must detect. `name` is an identifier, and `title` describes the defect
 * (bug.ts).
 */
import { QuotaAccounts } from '@kvd/state';
import { afterInstall } from '../host/observed-storage.js';
import { type Bug, inClass } from './bug.js';

const scenario = 'quotas';

export const QUOTA_BUGS: readonly Bug[] = [
  {
    name: 'quota-never-freed',
    title: 'a key that is deleted or overwritten still counts against the quota of its token',
    scenario,
    ...inClass(QuotaAccounts, 'count', (count) => (key, record, sign) => {
      if (sign === 1) count(key, record, sign);
    }),
  },
  {
    name: 'quota-of-first-write',
    title: 'only the first write of a transaction is checked against the quota',
    scenario,
    ...inClass(
      QuotaAccounts,
      'checkQuota',
      (checkQuota) =>
        (principal, changes, ...rest) =>
          checkQuota(principal, changes.slice(0, 1), ...rest),
    ),
  },
  {
    name: 'snapshot-without-usage',
    title: 'a snapshot omits the quota usage of tokens',
    scenario,
    state: (state) => afterInstall(state, () => void state.model.auth.accounts.startRecount()),
  },
];
