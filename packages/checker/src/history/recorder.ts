/**
 * Records a history while clients run. If one operation completes before another is invoked, their timestamps reflect
 * that order even if the clock did not advance. The caller supplies the clock and writes the output lines.
 */
import { formatFinal, formatHeader, formatOperation } from '../formats/json-lines.js';
import {
  type ResponseFields,
  type OperationRequest,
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
  /** Returns the current time, in any unit. Must be monotonic. */
  readonly now: () => number;
  /** Called with each line of the JSON lines format, without a line terminator, as soon as the line is final. */
  readonly write?: (line: string) => void;
  /** The store's revision at the start of the history. See `History.baseRevision`. */
  readonly baseRevision?: number;
}

/** How an operation ended: its response, or the reason why there is none. */
export type Completion =
  | ({ readonly outcome: 'ok' } & ResponseFields)
  | { readonly outcome: 'fail' | 'unknown'; readonly error?: string };

interface Invocation {
  readonly client: string;
  readonly call: OperationRequest;
  readonly start: number;
}

export class HistoryRecorder {
  private readonly operations: Operation[] = [];
  private readonly inFlight = new Map<number, Invocation>();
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
  invoke(client: string, call: OperationRequest): number {
    checkSize(this.size + 1, OPERATIONS_MAX, 'operations');
    const id = this.nextId++;
    this.inFlight.set(id, { client, call, start: this.time() });
    return id;
  }

  /**
   * Records the end of an operation. Call it right after the response arrives, or when the client gives up.
   * @throws HistoryError when no operation with that number is in flight, or the response is incomplete
   */
  complete(id: number, completion: Completion): void {
    const invocation = this.inFlight.get(id);
    if (invocation === undefined) throw malformed(`operation ${id} is not in flight`);
    const { client, call, start } = invocation;
    // `completion` comes from the caller and must not overwrite the request fields, so `call` is spread again at the
    // end.
    const operation = { client, ...call, start, end: this.time(), ...completion, ...call } as Operation;
    const missing = missingField(operation);
    if (missing !== undefined) throw malformed(`operation ${id} has no ${missing}`);
    this.inFlight.delete(id);
    this.append(operation);
  }

  /** Records what a replica holds at the end. */
  final(read: FinalRead): void {
    this.finals.push(read);
    this.options.write?.(formatFinal(read));
  }

  /** Ends the recording. Operations in flight get an unknown outcome. */
  close(): void {
    for (const operation of this.openOperations()) this.append(operation);
    this.inFlight.clear();
  }

  /** Returns the history so far. Operations in flight have an unknown outcome. */
  history(): History {
    const { baseRevision } = this.options;
    return {
      operations: [...this.operations, ...this.openOperations()],
      finals: [...this.finals],
      ...(baseRevision === undefined ? {} : { baseRevision }),
    };
  }

  /** The number of operations, including those in flight. */
  get size(): number {
    return this.operations.length + this.inFlight.size;
  }

  private openOperations(): Operation[] {
    return [...this.inFlight.values()].map(
      ({ client, call, start }) => ({ client, ...call, start, end: null, outcome: 'unknown' }) as Operation,
    );
  }

  private append(operation: Operation): void {
    this.operations.push(operation);
    this.options.write?.(formatOperation(operation));
  }

  /** Returns a strictly increasing timestamp, because two events on one thread are never simultaneous. */
  private time(): number {
    const now = this.options.now();
    this.last = now > this.last ? now : nextAbove(this.last);
    return this.last;
  }
}
