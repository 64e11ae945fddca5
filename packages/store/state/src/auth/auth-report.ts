/**
 * Builds the response to a request for tokens, roles and permissions. The field names are released: `rights` holds a
 * token's permissions, `used` its storage usage, and `held` counts its sessions, leases and idempotency keys.
 */
import { type AuthReport, type HeldResourceCounts, type TokenId, supports } from '@kvd/store-protocol';
import type { StateModel } from '../apply/state-model.js';

/**
 * Omits the fields that are newer than the cluster version, which some members may not support.
 * @param list report all tokens, not only the requesting one
 */
export function authReport(model: StateModel, token: TokenId, wallMs: number, list: boolean): AuthReport {
  const { roles = [], ...report } = model.auth.report(token, wallMs, list);
  const clusterVersion = model.clusterVersionAt(model.appliedThrough + 1);
  const tokens = report.tokens.map((each) => {
    const { name, id, rights, createdMs, quota, used, ...rest } = each;
    if (!supports(clusterVersion, 'roles')) return { name, id, rights, createdMs };
    const held = list && { held: resourcesHeldBy(model, name) };
    return {
      name,
      id,
      rights,
      createdMs,
      ...rest,
      ...held,
      ...(supports(clusterVersion, 'quotas') && quota && used && { quota, used }),
    };
  });
  return supports(clusterVersion, 'roles') ? { ...report, roles, tokens } : { ...report, tokens };
}

function resourcesHeldBy(model: StateModel, name: string): HeldResourceCounts {
  const owner = model.auth.ownerOfName(name);
  return {
    sessions: model.sessions.countOf(owner),
    leases: model.leases.countOf(owner),
    idempotencyKeys: model.idempotency.countOf(owner),
  };
}
