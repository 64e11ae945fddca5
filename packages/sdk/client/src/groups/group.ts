/**
 * Group membership (presence, service discovery): `kv.group(name)`. Application processes join a named group, and can
 * list or observe its live members. Each member is a key `kvd/group/NAME/ID`, attached to a lease that the member keeps
 * alive (membership.ts). ID is 16 random hex digits.
 */
import { randomBytes } from 'node:crypto';
import { type Bytes, ownedBytes } from '../bytes.js';
import { badRequest, checkObject } from '../checks.js';
import { type Entry, toValue, type Value } from '../entry.js';
import type { MutationOptions, OperationOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { Membership } from './membership.js';
import { observeRange } from './observe-range.js';

/** Options of `group.join()`. */
export interface JoinOptions extends MutationOptions {
  /** Data that this member publishes to the others, such as its address. Default: empty. */
  readonly value?: Bytes;
  /** The TTL in ms, after which an unreachable member is removed from the group. Default: 10,000. */
  readonly ttlMs?: number;
}

/** A member as others see it, with the value that it joined with. */
export interface Member extends Value {
  /** Identifies the member. It is the `id` of the member's Membership, and stays the same when the member rejoins. */
  readonly id: string;
}

const TTL_MS = 10_000;
const ID = /^[0-9a-f]{16}$/;

/**
 * `kv.group(name)`: the processes that are currently alive under a name, for service discovery or presence. Each member
 * is removed when it leaves, or when it has been unreachable for its TTL.
 */
export class Group {
  private readonly prefix: string;

  /** @internal */
  constructor(
    private readonly context: ClientContext,
    /** The name of the group. */
    readonly name: string,
  ) {
    if (typeof name !== 'string' || name === '') throw badRequest('a group needs a name');
    this.prefix = `kvd/group/${name}/`;
  }

  /**
   * Joins the group until leave() is called or the client is closed. A member that was paused or partitioned for longer
   * than ttlMs rejoins automatically.
   */
  async join(options: JoinOptions = {}): Promise<Membership> {
    const { value = '', ttlMs = TTL_MS, ...rest } = checkObject('options', options);
    const id = randomBytes(8).toString('hex');
    return Membership.join(
      this.context,
      { id, key: this.prefix + id, value: ownedBytes(value, 'value'), ttlMs },
      rest,
    );
  }

  /** All members, in the order in which they joined. A member that rejoins moves to the end. */
  async members(options: OperationOptions = {}): Promise<Member[]> {
    const { entries } = await this.context.reads.all(
      { prefix: this.prefix, consistency: 'linearizable' },
      options,
    );
    return this.toMembers(entries);
  }

  /**
   * Yields the member list, and again whenever it changes. A slow reader gets the latest list, not every intermediate
   * one. Ends without an error when the signal fires or the client is closed.
   */
  observe(options: OperationOptions = {}): AsyncIterableIterator<Member[]> {
    return observeRange(this.context, this.prefix, (entries) => this.toMembers(entries), options);
  }

  private toMembers(entries: readonly Entry[]): Member[] {
    // A key without a lease was recreated by a restore, and no client keeps it alive.
    const memberEntries = entries.filter(
      ({ key, lease }) => lease !== 0 && ID.test(key.slice(this.prefix.length)),
    );
    return memberEntries
      .sort((a, b) => a.createRevision - b.createRevision)
      .map(({ key, value }) => ({ id: key.slice(this.prefix.length), ...toValue(value, `'${key}'`) }));
  }
}
