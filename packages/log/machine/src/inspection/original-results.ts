/** Keeps the results and events of a replay without `skip` in a file, and compares those of the replay with `skip`, in the same order. */
import { PAGE_BYTES_MAX } from '@kvd/protocol';
import { decodeEvent, decodeValue, encodeValue, type Outcome, splitEvents } from '@kvd/protocol/machine';
import type { DraftFile, MachineFiles } from '../ports.js';
import { readRecords, writeRecords } from '../records.js';
import type { ChangedCommand, CommandEffects } from './results.js';
import { chunksIn } from '../files/whole-files.js';

const NAME = 'original-results';

/** The encoded result in a list, which is empty for undefined. Null for a rejection, and if the result cannot be encoded. */
type EncodedResult = Uint8Array | null;

type EncodedEffects = readonly [result: EncodedResult, events: Uint8Array];

/** The events of a command may exceed a record, so their pieces precede its result. */
type StoredRecord = Uint8Array | { readonly result: EncodedResult };

export class OriginalResults {
  readonly changed: ChangedCommand[] = [];
  private unwritten: StoredRecord[] = [];
  private uncompared: { index: number; command: Uint8Array; effects: EncodedEffects; outcome: Outcome }[] =
    [];
  private draft: DraftFile | null = null;
  private stored: AsyncGenerator<StoredRecord, void> | null = null;

  constructor(private readonly scratch: MachineFiles) {}

  add(outcome: Outcome, events: Uint8Array): void {
    for (let at = 0; at < events.length; at += PAGE_BYTES_MAX)
      this.unwritten.push(events.subarray(at, at + PAGE_BYTES_MAX));
    this.unwritten.push({ result: encode(outcome) });
  }

  async flush(): Promise<void> {
    if (this.unwritten.length === 0) return;
    this.draft ??= await this.scratch.createDraft();
    for (const chunk of writeRecords(this.unwritten.splice(0))) await this.draft.append(chunk);
  }

  async finish(): Promise<void> {
    await this.flush();
    await this.draft?.commit(NAME);
    if (this.draft !== null) this.stored = readRecords(chunksIn(this.scratch, NAME));
  }

  /** Copies the result now, because a later command may change it. */
  compareLater(index: number, command: Uint8Array, outcome: Outcome, events: Uint8Array): void {
    this.uncompared.push({ index, command, effects: [encode(outcome), events], outcome });
  }

  async compare(): Promise<void> {
    for (const { index, command, effects, outcome } of this.uncompared.splice(0)) {
      const original = await this.nextOriginal();
      if (original?.every((bytes, at) => isSame(bytes, effects[at] ?? null)) === true) continue;
      this.changed.push({
        index,
        command: decodeValue(command),
        before: original?.[0] ? decode(original) : null,
        after: decode(effects, outcome),
      });
    }
  }

  async close(): Promise<void> {
    await this.stored?.return();
  }

  private async nextOriginal(): Promise<EncodedEffects | null> {
    for (const pieces: Uint8Array[] = []; ;) {
      const record = (await this.stored?.next())?.value;
      if (!record) return null;
      if ('result' in record) return [record.result, Buffer.concat(pieces)];
      pieces.push(record);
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

function isSame(a: Uint8Array | null, b: Uint8Array | null): boolean {
  return a !== null && b !== null && Buffer.compare(a, b) === 0;
}

function decode([result, events]: EncodedEffects, outcome?: Outcome): CommandEffects {
  const rejection = outcome?.type === 'failed' ? outcome.cause : undefined;
  return {
    result: result === null ? rejection : (decodeValue(result) as unknown[])[0],
    events: splitEvents(events).map(decodeEvent),
  };
}

export function effectsOf(outcome: Outcome, events: Uint8Array): CommandEffects {
  return decode([encode(outcome), events], outcome);
}
