/**
 * Roles: named sets of key range permissions (role-based access control). They are part of the auth table
 * (auth-table.ts), which writes and hashes the records and grants a role's permissions to the tokens that have the
 * role.
 */
import {
  BACKUP_ROLE,
  type Command,
  type CommandResult,
  encodeAs,
  type RangeGrant,
  record,
  type Role,
  ROLE_GRANTS_MAX,
  roleRanges,
  ROLES_MAX,
} from '@kvd/store-protocol';
import { DONE, errorResult } from '../apply/batches.js';

type RoleCommand = Extract<Command, { readonly type: 'role-create' | 'role-delete' | 'role-grant' }>;

export const ROLE = record<Pick<Role, 'ranges'>>('role', { ranges: roleRanges });

export class RoleTable {
  private readonly byName = new Map<string, readonly RangeGrant[]>();

  has(name: string): boolean {
    return this.byName.has(name);
  }

  /** Returns the combined permissions of these roles. */
  rangesOf(names: readonly string[]): readonly RangeGrant[] {
    return names.flatMap((name) => this.byName.get(name) ?? []);
  }

  /** Lists the roles, sorted by name. If `names` is given, lists only those. */
  list(names: readonly string[] = [...this.byName.keys()]): readonly Role[] {
    return names
      .toSorted()
      .flatMap((name) => (this.byName.has(name) ? [{ name, ranges: this.rangesOf([name]) }] : []));
  }

  /** Returns the body of a role's record, or null if the role does not exist. */
  bodyOf(name: string): Uint8Array | null {
    const ranges = this.byName.get(name);
    return ranges === undefined ? null : encodeAs(ROLE, { ranges });
  }

  set(name: string, { ranges }: Pick<Role, 'ranges'>): void {
    this.byName.set(name, ranges);
  }

  run(command: RoleCommand): CommandResult {
    const { role } = command;
    const ranges = this.byName.get(role);
    if (command.type === 'role-create') {
      // The backup role is built in: it exists without being stored here.
      if (ranges !== undefined || role === BACKUP_ROLE)
        return errorResult('KVD_CONDITION_FALSE', `there is a role ${role}`);
      if (this.byName.size >= ROLES_MAX) return errorResult('KVD_OVERLOADED', `there are ${ROLES_MAX} roles`);
      this.byName.set(role, []);
      return DONE;
    }
    if (ranges === undefined) return errorResult('KVD_NOT_FOUND', `there is no role ${role}`);
    if (command.type === 'role-delete') {
      this.byName.delete(role);
      return DONE;
    }
    return this.grant(role, ranges, command);
  }

  /** Grants the permission if `given` is true, replacing any for exactly the same range. Otherwise revokes it. */
  private grant(
    role: string,
    ranges: readonly RangeGrant[],
    { grant, given }: Extract<RoleCommand, { type: 'role-grant' }>,
  ): CommandResult {
    const others = ranges.filter((each) => !isSameRange(each, grant));
    if (!given && others.length === ranges.length)
      return errorResult('KVD_NOT_FOUND', `the role ${role} has no right to exactly this range`);
    if (given && others.length >= ROLE_GRANTS_MAX)
      return errorResult('KVD_OVERLOADED', `the role ${role} has ${ROLE_GRANTS_MAX} rights`);
    // Copy the range: the command's bytes are a view into the buffer of a whole batch, which must not be retained.
    const { access, from, to } = grant;
    const copy = { access, from: Uint8Array.from(from), to: Uint8Array.from(to) };
    this.byName.set(role, given ? [...others, copy].toSorted(byRange) : others);
    return DONE;
  }
}

function isSameRange(a: RangeGrant, b: RangeGrant): boolean {
  return byRange(a, b) === 0;
}

function byRange(a: RangeGrant, b: RangeGrant): number {
  return Buffer.compare(a.from, b.from) || Buffer.compare(a.to, b.to);
}
