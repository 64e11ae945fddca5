/** Keeps the results of a replay without `skip` in a file, and compares those of the replay with `skip`, in the same order. */
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { decodeValue, encodeValue, type Outcome } from '@kvd/protocol/machine';
import type { DraftFile, MachineFiles } from '../ports.js';
import { readRecords, writeRecords } from '../records.js';
import type { ChangedCommand, CommandEffects } from './results.js';

const NAME = 'original-results';

/** The encoded result in a list, which is empty for undefined. Null for a rejection, and if the result cannot be encoded. */
type EncodedResult = Uint8Array | null;

export class OriginalResults {
  readonly changed: ChangedCommand[] = [];
  private unwritten: EncodedResult[] = [];
  private uncompared: { index: number; command: Uint8Array; result: EncodedResult; rejection: unknown }[] =
    [];
  private draft: DraftFile | null = null;
  private stored: AsyncGenerator<EncodedResult, void> | null = null;

  constructor(private readonly scratch: MachineFiles) {}

  add(outcome: Outcome): void {
    this.unwritten.push(encode(outcome));
  }

  async flush(): Promise<void> {
    if (this.unwritten.length === 0) return;
    this.draft ??= await this.scratch.createDraft();
    for (const chunk of writeRecords(this.unwritten.splice(0))) await this.draft.append(chunk);
  }

  async finish(): Promise<void> {
    await this.flush();
    await this.draft?.commit(NAME);
    if (this.draft !== null) this.stored = readRecords(this.chunks());
  }

  /** Copies the result now, because a later command may change it. */
  compareLater(index: number, command: Uint8Array, outcome: Outcome): void {
    const rejection = outcome.type === 'failed' ? outcome.cause : undefined;
    this.uncompared.push({ index, command, result: encode(outcome), rejection });
  }

  async compare(): Promise<void> {
    for (const { index, command, result, rejection } of this.uncompared.splice(0)) {
      const original = (await this.stored?.next())?.value ?? null;
      if (original !== null && result !== null && Buffer.compare(original, result) === 0) continue;
      const after = result === null ? { result: rejection, events: [] } : effectsOf(result);
      this.changed.push({
        index,
        command: decodeValue(command),
        before: original && effectsOf(original),
        after,
      });
    }
  }

  async close(): Promise<void> {
    await this.stored?.return();
  }

  private async *chunks(): AsyncGenerator<Uint8Array> {
    const file = await this.scratch.open(NAME);
    try {
      for (let at = 0; at < file.size; at += PAGE_BYTES_MAX) yield await file.read(at, PAGE_BYTES_MAX);
    } finally {
      await file.close();
    }
  }
}

function encode(outcome: Outcome): EncodedResult {
  if (outcome.type !== 'returned') return null;
  try {
    return encodeValue(outcome.value === undefined ? [] : [outcome.value]);
  } catch {
    return null;
  }
}

function effectsOf(bytes: Uint8Array): CommandEffects {
  return { result: (decodeValue(bytes) as unknown[])[0], events: [] };
}
