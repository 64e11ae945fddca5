/**
 * Replaces erased values with placeholders, and keeps the archive's list of the erasures that it has done this for.
 *
 * Rule: an erasure is in the list on disk before any file has a placeholder for it.
 * Why: a restore applies the listed erasures, which deletes the placeholders together with what depends on them.
 */
import { type ArchiveDirectory, ifMissing } from '@kvd/archive';
import { type Erasure, type ErasureId, rangesOfErasure, type Revision } from '@kvd/store-protocol';
import { ErasureIndex, KIND_KEY, modRevisionOf, placeholderOf } from '@kvd/state';
import { asBuffer, keyText } from '@kvd/storage';
import { ifDamaged } from '../damage.js';
import {
  type EffectItem,
  type EffectsSummary,
  EffectsWriter,
  NO_SUMMARY,
  readEffects,
} from './effects-format.js';

export const ERASURE_LIST = 'erasures.redacted';

/** The listed erasures, in ascending order. Empty if the file is missing or damaged. */
export function readErasureList(directory: ArchiveDirectory): Promise<readonly Erasure[]> {
  const read = async (): Promise<readonly Erasure[]> => {
    const erasures: Erasure[] = [];
    for await (const items of readEffects(directory, ERASURE_LIST))
      for (const item of items) if (item.type === 'erasure') erasures.push(item.erasure);
    return erasures;
  };
  return read().catch(ifMissing([])).catch(ifDamaged([]));
}

export class Redactor {
  readonly #erasures = new Map<ErasureId, Erasure>();
  #index = new ErasureIndex();

  private constructor(private readonly directory: ArchiveDirectory) {}

  static async open(directory: ArchiveDirectory, erasures: readonly Erasure[]): Promise<Redactor> {
    const redactor = new Redactor(directory);
    await redactor.addErasures([...(await readErasureList(directory)), ...erasures]);
    return redactor;
  }

  /** Adds those erasures to the list that it does not have yet. */
  async addErasures(erasures: readonly Erasure[]): Promise<void> {
    if (erasures.every(({ id }) => this.#erasures.has(id))) return;
    for (const erasure of erasures) this.#erasures.set(erasure.id, erasure);
    const ascending = [...this.#erasures.values()].sort((a, b) => a.id - b.id);
    await EffectsWriter.write(this.directory, ERASURE_LIST, async (writer) => {
      await writer.add(ascending.map((erasure) => ({ type: 'erasure', erasure })));
      return NO_SUMMARY;
    });
    this.#index = new ErasureIndex();
    for (const { target, revision } of ascending)
      for (const { from, to } of rangesOfErasure(target))
        this.#index.add({ from: keyText(from), to: keyText(to) }, revision);
  }

  /** The revision of the first erasure from which on the list lacks none, or 0 if it has all. */
  get completeFrom(): Revision {
    let from = 0;
    for (const { id, revision } of this.#erasures.values())
      if (id > 1 && !this.#erasures.has(id - 1)) from = Math.max(from, revision);
    return from;
  }

  /** Returns the item itself, unless it writes an erased version of a key (E1). */
  readonly redact = (item: EffectItem): EffectItem => {
    if (item.type !== 'write' || item.key[0] !== KIND_KEY || item.value === null) return item;
    const key = item.key.subarray(1);
    const record = asBuffer(item.value);
    const erasedAt = this.#index.at(keyText(key));
    if (modRevisionOf(record) >= erasedAt) return item;
    return { type: 'placeholder', key: item.key, value: placeholderOf(key, record), erasedAt };
  };

  /**
   * Reads a redacted file to its end, and rewrites it if it has an erased value.
   * @throws ArchiveError damaged, newer-format
   */
  async redactFile(name: string, summary: EffectsSummary, signal?: AbortSignal): Promise<void> {
    let hasErasedValue = false;
    for await (const items of readEffects(this.directory, name)) {
      signal?.throwIfAborted();
      hasErasedValue = items.some((item) => this.redact(item) !== item);
      if (hasErasedValue) break;
    }
    if (!hasErasedValue) return;
    await EffectsWriter.write(this.directory, name, async (writer) => {
      await this.copy(name, writer, signal);
      return summary;
    });
  }

  /** Adds the redacted items of a file to another one. */
  async copy(name: string, writer: EffectsWriter, signal?: AbortSignal): Promise<void> {
    for await (const items of readEffects(this.directory, name)) {
      signal?.throwIfAborted();
      await writer.add(items.map(this.redact));
    }
  }
}
