/** Planted bugs in quotas: miscounted usage, and limits that are not enforced. */
import type { KvState } from '@kvd/state';
import { afterInstall } from '../machine/observed-storage.js';
import { type Bug, inClass, modelOf } from './bug.js';

/** The private members of the state machine that these bugs use. */
interface Accounts {
  count(key: string, record: unknown, sign: 1 | -1): void;
  countAnew(): unknown;
  refusalOf(asker: unknown, changes: readonly unknown[]): unknown;
}

const accountsOf = (state: KvState): Accounts => modelOf(state).rights.accounts as Accounts;
const scenario = 'quotas';

export const QUOTA_BUGS: readonly Bug[] = [
  {
    name: 'quota-never-freed',
    title: 'a key that is deleted or overwritten still counts against the quota of its token',
    scenario,
    ...inClass(accountsOf, 'count', (count) => (key, record, sign) => {
      if (sign === 1) count(key, record, sign);
    }),
  },
  {
    name: 'quota-of-first-write',
    title: 'only the first write of a transaction is checked against the quota',
    scenario,
    ...inClass(
      accountsOf,
      'refusalOf',
      (refusalOf) => (asker, changes) => refusalOf(asker, changes.slice(0, 1)),
    ),
  },
  {
    name: 'snapshot-without-usage',
    title: 'a snapshot omits the quota usage of tokens',
    scenario,
    state: (state) => afterInstall(state, () => void accountsOf(state).countAnew()),
  },
];
