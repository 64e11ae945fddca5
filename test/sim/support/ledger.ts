/** A correct state machine, from which the tests derive others. */
import { json } from 'node:stream/consumers';
import {
  type ApplyContext,
  type Machine,
  type Migrations,
  Rejection,
  type RestoreContext,
  type SnapshotChunks,
  type StatePosition,
  type Timer,
} from '@kvd/machine';
import { migrationsThrough } from '../../support/migrations.js';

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

  protected store(index: number): void {
    this.storage.set('index', index).set('balances', [...this.balances]);
  }
}

export type HoldCommand = Deposit | { readonly release: string };

/** Uses every optional method. A deposit is held for a while, and each later version adds a fee to every account. */
export class HoldingLedger implements Machine<HoldCommand> {
  version = 1;
  state = { schema: 1, balances: {} as Record<string, number>, holds: {} as Record<string, number> };

  /** With `storage`, a crash leaves the machine a few commands behind, and may undo its migration. */
  constructor(protected readonly storage: Map<string, unknown> | null = null) {
    if (storage !== null)
      Object.assign(this, {
        durableIndex: () => {
          this.state = structuredClone(
            (storage.get('state') as HoldingLedger['state'] | undefined) ?? this.state,
          );
          return Number(storage.get('index') ?? 0);
        },
      });
  }

  apply(command: HoldCommand, { index, timeMs }: ApplyContext): unknown {
    const { balances, holds } = this.state;
    if ('release' in command) {
      if ((holds[command.release] ?? Number.POSITIVE_INFINITY) > timeMs) throw new Rejection('not due');
      delete holds[command.release];
    } else {
      const { account, cents } = command;
      if (cents <= 0) throw new Rejection('not a deposit');
      balances[account] = (balances[account] ?? 0) + cents;
      holds[account] = timeMs + (cents === 1 ? 900_000 : 100 * cents);
    }
    if (index % 8 < 5) this.store(index);
    return Object.keys(holds).length;
  }

  get migrations(): Migrations {
    return migrationsThrough(this.version, (position) => this.migrate(position));
  }

  private migrate({ version, index }: StatePosition): void {
    const { balances } = this.state;
    for (const [account, cents] of Object.entries(balances)) balances[account] = cents - 1;
    this.state.schema = version;
    if (index % 8 < 5) this.store(index);
  }

  nextTimer(): Timer<HoldCommand> | undefined {
    const [earliest] = sorted(this.state.holds).sort((a, b) => a[1] - b[1]);
    return earliest && { atMs: earliest[1], command: { release: earliest[0] } };
  }

  hash(): string {
    return JSON.stringify([sorted(this.state.balances), sorted(this.state.holds)]);
  }

  snapshot(): SnapshotChunks {
    return encode(this.state);
  }

  async restore(chunks: Chunks, { index }: RestoreContext): Promise<void> {
    this.state = await decode(chunks);
    this.store(index);
  }

  private store(index: number): void {
    this.storage?.set('index', index).set('state', structuredClone(this.state));
  }
}

const sorted = (values: Record<string, number>) =>
  Object.entries(values).sort(([a], [b]) => a.localeCompare(b));

/** Keeps its changes aside until the commit, which a crash undoes for some transactions. */
export class TransactionalLedger extends StoredLedger {
  private pending = new Ledger();

  aroundApply(run: () => number): void {
    this.pending.balances = new Map(this.balances);
    const index = run();
    this.balances = this.pending.balances;
    this.pending = new Ledger();
    if (index % 8 < 5) this.store(index);
  }

  override apply(command: Deposit, context: ApplyContext): unknown {
    return this.pending.apply(command, context);
  }
}
