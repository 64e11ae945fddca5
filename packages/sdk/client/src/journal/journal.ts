/**
 * Journals: ordered, durable, append-only logs in the cluster. Each entry is one key: the journal's prefix followed by
 * the entry's zero-padded index (journals.ts in @kvd/store-protocol).
 */
import {
  checkJournalName,
  sortableDigits,
  type JournalPage,
  journalPrefix,
  type JournalRetention,
  KvdError,
  type Response,
  TXN_OPERATIONS_MAX,
} from '@kvd/store-protocol';
import type { Bytes } from '../bytes.js';
import { badRequest, checkFields, checkId, checkObject, checkNonNegativeInteger } from '../checks.js';
import { type Caller, unexpectedResponse } from '../requests/caller.js';
import type { MutationOptions, ReadOptions } from '../options.js';
import type { ClientContext } from '../client-context.js';
import { erase, type EraseOptions, type EraseResultOf } from '../erasures.js';
import { asDone, type DeleteResult } from '../results.js';
import { op } from '../txn.js';
import type { JournalEntry } from './journal-entry.js';
import { type JournalReadOptions, readJournal } from './read-journal.js';

/** Options of a journal's append() and appendAll(). */
export interface AppendOptions extends MutationOptions {
  /**
   * An idempotency key of up to 256 bytes. For an hour, the same call from any process with the same token returns the
   * first result, and appends nothing. The journal, the entries, `ifLast`, `principal` and `reason` must be the same.
   *
   * The id belongs to the token, not to one journal. An append that was refused does not use it up.
   */
  readonly id?: string;
  /**
   * Appends only if this is the index of the last entry ever appended, or 0 if there is none. An explicit undefined,
   * as from `entry?.index`, means 0.
   *
   * Trimming and erasing do not change that index.
   */
  readonly ifLast?: number | undefined;
}

/**
 * `kv.journal(name)`: a log whose entries are numbered from 1, without gaps or duplicates. Only a restore from a backup
 * leaves a gap. The index is assigned when the entry is written, so concurrent writers do not wait for each other.
 *
 * After a restore, indexes have 14 or 15 digits, also in new journals, and a read that continues after a lost entry fails with
 * KVD_COMPACTED. They begin at a billion if a cluster had made a billion changes before its first journal was created. Indexes are never reused: the cluster keeps a small
 * record with the last index of every journal, even after all its entries have been deleted.
 *
 * Each entry is an ordinary key, `kvd/journal/NAME/` and the index padded to 16 digits, which can be read and watched.
 */
export class Journal {
  /**
   * @internal
   * @throws KvdError KVD_BAD_REQUEST, KVD_TOO_LARGE: the name is not a valid journal name
   */
  constructor(
    /** The name of the journal. */
    readonly name: string,
    private readonly caller: Caller,
    private readonly context: ClientContext,
  ) {
    checkJournalName(name);
  }

  /**
   * Appends an entry: text or bytes, up to 1 MiB.
   *
   * @throws KvdError KVD_OVERLOADED: the journal is new, and there are too many journals. KVD_CONDITION_FALSE:
   *   `ifLast` is not the last index. KVD_IDEMPOTENCY_CONFLICT: `id` was used for a different request
   */
  async append(value: Bytes, options?: AppendOptions): Promise<{ readonly index: number }> {
    return this.add([value], asIndex, options);
  }

  /**
   * Appends all entries atomically, with consecutive indexes.
   *
   * @throws KvdError KVD_TOO_LARGE: there are more than 1,024 entries, or more than 1.5 MiB
   */
  async appendAll(
    values: readonly Bytes[],
    options?: AppendOptions,
  ): Promise<{ readonly first: number; readonly last: number }> {
    if (!Array.isArray(values) || values.length === 0) throw badRequest('appendAll needs a list of entries');
    if (values.length > TXN_OPERATIONS_MAX)
      throw new KvdError(
        'KVD_TOO_LARGE',
        `${values.length} entries at once, at most ${TXN_OPERATIONS_MAX} allowed`,
      );
    return this.add(values, asBounds, options);
  }

  /**
   * Reads the entries in order, each exactly once. Starts at entry `from`, or else at the oldest retained entry. With
   * `follow` it tails the journal, yielding new entries until the loop is exited, the signal fires or the client is
   * closed.
   *
   *     for await (const { index, value } of orders.read({ from: 1, follow: true })) …
   *
   * @throws KvdError KVD_COMPACTED: the next entry to read existed but has been trimmed
   */
  read(options: JournalReadOptions = {}): AsyncGenerator<JournalEntry, void, void> {
    const page = (from: number, limit: number, readOptions: ReadOptions) =>
      this.page(from, limit, readOptions);
    return readJournal(this.name, this.context, page, checkObject('options', options));
  }

  /**
   * Returns the indexes of the oldest retained entry and of the last entry ever appended. If the journal is empty,
   * `first` is `last + 1`.
   */
  async bounds(options: ReadOptions = {}): Promise<{ readonly first: number; readonly last: number }> {
    const { entries, last } = await this.page(0, 1, options);
    return { first: entries[0]?.index ?? last + 1, last };
  }

  /** Deletes the entries with indexes below `before`. This does not affect the index of the next entry. */
  async trim(range: { readonly before: number }, options: MutationOptions = {}): Promise<DeleteResult> {
    const { before } = checkObject('trim', range);
    checkFields('trim has no option', range, ['before']);
    checkNonNegativeInteger('before', before);
    const prefix = journalPrefix(this.name);
    const keys = { from: prefix + sortableDigits(0), to: prefix + sortableDigits(before) };
    // `inParts` deletes a large range in several batches.
    return this.context.writes.deleteRange(keys, { ...options, inParts: true });
  }

  /**
   * Erases one entry, also from the history, as `kv.erase()` does for a key. Readers skip its index, and the other
   * entries keep theirs.
   */
  async erase<DryRun extends boolean = false>(
    index: number,
    options: EraseOptions<DryRun> = {},
  ): Promise<EraseResultOf<DryRun>> {
    return erase(this.caller, { type: 'journal-entry', journal: this.name, index }, options);
  }

  /**
   * Sets the retention policy: an entry is kept while it is among the last `keepEntries` or is younger than `keepMs`. A
   * limit that is 0 or omitted does not apply. The leader deletes the other entries within seconds, so no client needs
   * to be running. For existing entries, the age is counted from now.
   *
   * `setRetention({})` removes the policy. The number of journals with a policy is limited (docs/reference/LIMITS.md).
   * The number of other journals is limited only for a token with a storage quota.
   */
  async setRetention(retention: Partial<JournalRetention>, options?: MutationOptions): Promise<void> {
    const { keepEntries = 0, keepMs = 0, ...others } = checkObject('retention', retention);
    const [unknown] = Object.keys(others);
    if (unknown !== undefined)
      throw badRequest(`setRetention has no option '${unknown}'; expected keepEntries or keepMs`);
    checkNonNegativeInteger('keepEntries', keepEntries);
    checkNonNegativeInteger('keepMs', keepMs);
    await this.caller.mutate(
      { type: 'keep-journal', journal: this.name, keepEntries, keepMs },
      asDone,
      options,
    );
  }

  /** Appends the values in one transaction. `interpret` converts the response to the caller's result. */
  private add<T>(
    values: readonly Bytes[],
    interpret: (response: Response) => T,
    options: AppendOptions | undefined,
  ): Promise<T> {
    const { id, ifLast: lastIndex, ...common } = options ?? {};
    const isConditional = 'ifLast' in Object(options);
    const ifLast = isConditional && lastIndex === undefined ? 0 : lastIndex;
    checkId(id);
    if (ifLast !== undefined) checkNonNegativeInteger('ifLast', ifLast);
    const success = values.map((value, i) => {
      const append = op.append(this.name, value);
      return i === 0 && ifLast !== undefined ? { ...append, ifLast } : append;
    });
    const txn = { type: 'txn', compares: [], success, failure: [] } as const;
    return id === undefined
      ? this.caller.mutate(txn, interpret, common)
      : this.caller.mutateWithId(id, txn, interpret, common);
  }

  /** Reads up to `limit` entries, starting at index `from`. With `from` 0 it starts at the oldest retained entry. */
  private page(from: number, limit: number, options: ReadOptions): Promise<JournalPage> {
    const consistency = this.caller.consistency(options);
    const task = { type: 'journal', consistency, journal: this.name, from, limit } as const;
    return this.caller.submit(task, asPage, options);
  }
}

function asBounds(response: Response): { readonly first: number; readonly last: number } {
  const results = response.type === 'result' && response.result.type === 'txn' ? response.result.results : [];
  const [first, last] = [results[0], results.at(-1)];
  if (first?.type !== 'appended' || last?.type !== 'appended') throw unexpectedResponse(response, 'unknown');
  return { first: first.index, last: last.index };
}

function asIndex(response: Response): { readonly index: number } {
  return { index: asBounds(response).first };
}

function asPage(response: Response): JournalPage {
  if (response.type !== 'journal') throw unexpectedResponse(response, 'not-done');
  return response;
}
