/**
 * Checks that reads, writes and renewals of keys with a TTL are linearizable. It knows nothing of the log or of the
 * reference model. The expiry of a value is an operation of its own, which deletes that value and no other, and may take
 * effect at any time once the TTL has passed.
 */
import {
  checkLinearizability,
  type Completion,
  HistoryRecorder,
  type Operation,
  type OperationRequest,
} from '@kvd/checker';
import { safety } from './violation.js';

const STEPS_MAX = 200_000;
/** Expiry times are rounded to whole milliseconds. */
const ROUNDING_MS = 1;

type Complete = (completion: Completion) => void;

export class ExpiryHistory {
  private readonly recorder: HistoryRecorder;
  private readonly expiries: Operation[] = [];

  constructor(private readonly nowMs: () => number) {
    this.recorder = new HistoryRecorder({ now: nowMs });
  }

  beginRead(client: number, key: string): Complete {
    return this.begin(client, { op: 'get', key });
  }

  /** No two writes may have the same value. */
  beginWrite(
    client: number,
    write: Extract<OperationRequest, { op: 'put' | 'cas' }>,
    ttlMs: number,
  ): Complete {
    const start = this.nowMs() + ttlMs - ROUNDING_MS;
    const deletion = { op: 'cas', key: write.key, expected: write.value, value: null } as const;
    this.expiries.push({ client: 'expiry', ...deletion, start, end: null, outcome: 'unknown' });
    return this.begin(client, write);
  }

  check(): void {
    const operations = [...this.recorder.history().operations, ...this.expiries];
    const [violation] = checkLinearizability(
      { operations },
      { stepLimit: STEPS_MAX, violationsMax: 1 },
    ).violations;
    if (violation !== undefined) throw safety('linearizability', violation.explanation);
  }

  private begin(client: number, request: OperationRequest): Complete {
    const id = this.recorder.invoke(String(client), request);
    return (completion) => this.recorder.complete(id, completion);
  }
}
