/**
 * Records a history for the linearizability checker: each request that a client sends, its start and end time, and its
 * response. Call `invoke()` and `complete()` around each request, `final()` for each key on each replica after the run,
 * and then `close()`. The caller supplies the clock and writes the output lines.
 *
 * If one operation completes before another is invoked, their timestamps reflect that order even if the clock did not
 * advance.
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
  /** Receives each line of the history file (JSON Lines, no newline). An operation is written when it ends. */
  readonly write?: (line: string) => void;
  /** The store's revision at the start. Set it only if every write to the store from then on is recorded here. */
  readonly baseRevision?: number;
}

/** How an operation ended. `ok`: with a response. `fail`: definitely not executed. `unknown`: may take effect. */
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
  private lastTimestamp = -Infinity;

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
    // `call` is spread twice: first to set the order of the fields in the output, and last so that `completion` cannot
    // overwrite a request field.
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
    this.lastTimestamp = now > this.lastTimestamp ? now : nextAbove(this.lastTimestamp);
    return this.lastTimestamp;
  }
}
