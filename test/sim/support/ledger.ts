/** A correct state machine, from which the tests derive others. */
import { json } from 'node:stream/consumers';
import {
  type ApplyContext,
  type Machine,
  Rejection,
  type RestoreContext,
  type SnapshotChunks,
} from '@kvd/machine';

export interface Deposit {
  readonly account: string;
  readonly cents: number;
}

export type Chunks = AsyncIterable<Uint8Array>;

export const encode = (value: unknown): Buffer[] => [Buffer.from(JSON.stringify(value))];
export const decode = <T = [string, number][]>(chunks: Chunks): Promise<T> => json(chunks) as Promise<T>;

export function deposit(random: () => number): Deposit {
  return { account: `a${Math.floor(random() * 5)}`, cents: Math.floor(random() * 10) - 1 };
}

export class Ledger implements Machine<Deposit> {
  balances = new Map<string, number>();

  apply({ account, cents }: Deposit, { version }: ApplyContext): unknown {
    if (cents <= 0) throw new Rejection('not a deposit');
    this.balances.set(account, (this.balances.get(account) ?? 0) + cents * version);
    return this.balances.get(account);
  }

  snapshot(): SnapshotChunks {
    return encode([...this.balances]);
  }

  async restore(chunks: Chunks, _context: RestoreContext): Promise<void> {
    this.balances = new Map(await decode(chunks));
  }
}

/** Has storage of its own, which a crash leaves a few commands behind. */
export class StoredLedger extends Ledger {
  constructor(private readonly storage: Map<string, unknown>) {
    super();
  }

  durableIndex(): number {
    this.balances = new Map(this.storage.get('balances') as [string, number][] | undefined);
    return Number(this.storage.get('index') ?? 0);
  }

  override apply(command: Deposit, context: ApplyContext): unknown {
    const result = super.apply(command, context);
    if (context.index % 8 < 5) this.store(context.index);
    return result;
  }

  override async restore(chunks: Chunks, context: RestoreContext): Promise<void> {
    await super.restore(chunks, context);
    this.store(context.index);
  }

  private store(index: number): void {
    this.storage.set('index', index).set('balances', [...this.balances]);
  }
}
