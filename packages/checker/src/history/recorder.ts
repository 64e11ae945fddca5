/**
 * Records what clients do while they do it. If an operation is completed before another is begun, their times
 * say so even when the clock did not move. The caller passes the clock and writes the lines.
 */
import { formatFinal, formatHeader, formatOperation } from '../formats/json-lines.js';
import {
  type Answer,
  type Call,
  type FinalRead,
  type History,
  checkSize,
  malformed,
  missingField,
  type Operation,
  OPERATIONS_MAX,
} from './operation.js';
import { nextAbove } from './final-reads.js';

export interface RecorderOptions {
  /** Returns the time, in any unit. It must never go back. */
  readonly now: () => number;
  /** Gets each line of the JSON lines format, without its line end, as soon as the line is certain. */
  readonly write?: (line: string) => void;
  /** See History. */
  readonly baseRevision?: number;
}

/** How an operation ended: its answer, or the reason why there is none. */
export type Completion =
  | ({ readonly outcome: 'ok' } & Answer)
  | { readonly outcome: 'fail' | 'unknown'; readonly error?: string };

interface Begun {
  readonly client: string;
  readonly call: Call;
  readonly start: number;
}

export class HistoryRecorder {
  private readonly operations: Operation[] = [];
  private readonly underWay = new Map<number, Begun>();
  private readonly finals: FinalRead[] = [];
  private nextId = 1;
  private last = -Infinity;

  constructor(private readonly options: RecorderOptions) {
    const { baseRevision, write } = options;
    if (baseRevision !== undefined) write?.(formatHeader({ baseRevision }));
  }

  /**
   * Records the start of an operation. Call it right before sending. Returns the number to pass to
   * `complete`.
   */
  invoke(client: string, call: Call): number {
    checkSize(this.size + 1, OPERATIONS_MAX, 'operations');
    const id = this.nextId++;
    this.underWay.set(id, { client, call, start: this.time() });
    return id;
  }

  /**
   * Records the end of an operation. Call it right after the answer has come, or when the client gives up.
   * @throws HistoryError when no operation of that number is under way, or the answer is incomplete
   */
  complete(id: number, completion: Completion): void {
    const begun = this.underWay.get(id);
    if (begun === undefined) throw malformed(`operation ${id} is not under way`);
    const { client, call, start } = begun;
    // `completion` comes from the caller, so it must not overwrite what was asked: `call` is spread once
    // more, last.
    const operation = { client, ...call, start, end: this.time(), ...completion, ...call } as Operation;
    const missing = missingField(operation);
    if (missing !== undefined) throw malformed(`operation ${id} has no ${missing}`);
    this.underWay.delete(id);
    this.note(operation);
  }

  /** Records what a replica holds at the end. */
  final(read: FinalRead): void {
    this.finals.push(read);
    this.options.write?.(formatFinal(read));
  }

  /** Ends the recording. Operations under way get an unknown outcome. */
  close(): void {
    for (const operation of this.open()) this.note(operation);
    this.underWay.clear();
  }

  /** The history so far. Operations under way have an unknown outcome. */
  history(): History {
    const { baseRevision } = this.options;
    return {
      operations: [...this.operations, ...this.open()],
      finals: [...this.finals],
      ...(baseRevision === undefined ? {} : { baseRevision }),
    };
  }

  /** Number of operations, including those under way. */
  get size(): number {
    return this.operations.length + this.underWay.size;
  }

  private open(): Operation[] {
    return [...this.underWay.values()].map(
      ({ client, call, start }) => ({ client, ...call, start, end: null, outcome: 'unknown' }) as Operation,
    );
  }

  private note(operation: Operation): void {
    this.operations.push(operation);
    this.options.write?.(formatOperation(operation));
  }

  /** Returns a time greater than all before, because two events of one thread are never simultaneous. */
  private time(): number {
    const now = this.options.now();
    this.last = now > this.last ? now : nextAbove(this.last);
    return this.last;
  }
}
