/** Who may erase what, and who may see which erasures (AUTH.md, "The permission to erase"). */
import { rangesOfErasure } from '../erasure/erasure-ranges.js';
import type { ErasuresPage, ErasureTarget } from '../erasure/erasures.js';
import { unscopedTarget } from '../erasure/unscoped-prefix.js';
import type { RequiredPermission } from './required-permission.js';

/** An erasure requires the permission to erase every key that it covers. It requires neither reading nor writing. */
export function erasePermissions(target: ErasureTarget): readonly RequiredPermission[] {
  // A prefix needs the same permission at every cluster version.
  return rangesOfErasure(unscopedTarget(target)).map(({ from, to }) => ({ type: 'erase', from, to }));
}

/**
 * Leaves out the erasures whose targets the requester may not erase, because a target names keys. `next` is unchanged,
 * so a page may be empty without being the last one.
 *
 * @param isAllowed whether the requester has these permissions
 */
export function erasuresVisibleTo(
  page: ErasuresPage,
  isAllowed: (requiredPermissions: readonly RequiredPermission[]) => boolean,
): ErasuresPage {
  return { ...page, erasures: page.erasures.filter(({ target }) => isAllowed(erasePermissions(target))) };
}
