/** Serves the request for tokens, roles and permissions. */
import {
  type AuthReport,
  type HeldResourceCounts,
  QUOTAS_LEVEL,
  ROLES_LEVEL,
  type TokenId,
} from '@kvd/protocol';
import type { StateModel } from '../apply/state-model.js';

/** Fields that members on a lower cluster version do not support are omitted. */
export function authReport(model: StateModel, token: TokenId, wallMs: number, list: boolean): AuthReport {
  const { roles = [], ...report } = model.rights.report(token, wallMs, list);
  const level = model.levelAt(model.appliedThrough + 1);
  const tokens = report.tokens.map((each) => {
    const { name, id, rights, createdMs, quota, used, ...rest } = each;
    if (level < ROLES_LEVEL) return { name, id, rights, createdMs };
    const held = list && { held: resourcesHeldBy(model, name) };
    return {
      name,
      id,
      rights,
      createdMs,
      ...rest,
      ...held,
      ...(level >= QUOTAS_LEVEL && quota && used && { quota, used }),
    };
  });
  return level < ROLES_LEVEL ? { ...report, tokens } : { ...report, roles, tokens };
}

function resourcesHeldBy(model: StateModel, name: string): HeldResourceCounts {
  const owner = model.rights.ownerNamed(name);
  return {
    sessions: model.sessions.countOf(owner),
    leases: model.leases.countOf(owner),
    idempotencyKeys: model.idempotency.countOf(owner),
  };
}
