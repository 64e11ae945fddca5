/**
 * Generates histories of a store with transactions, corrupts them at random, and checks them by brute force over all
 * orderings on an independent model store. Shares only types with the checker.
 */
import type { Action, ActionResult, Compare, History, Operation, TxnOperation } from '@kvd/checker';
import type { Random, Shape } from './random.js';

/** `values` are integers, so that `add` works on every value. */
export interface TxnShape extends Omit<Shape, 'kinds'> {
  /** Fraction of all operations that are transactions. */
  readonly txnShare: number;
  /** Fraction of the optional results, such as those of adds and deletes, that are recorded. */
  readonly toldShare: number;
  /** True if compares may test versions, which the checker does not model. */
  readonly versions: boolean;
}

type Store = Map<string, { value: string; version: number }>;
/** A request. */
type Asked = Pick<TxnOperation, 'op' | 'compares' | 'success' | 'failure'> | Action;

interface Planned {
  readonly at: number;
  readonly asked: Asked;
  readonly common: { client: string; start: number; end: number; outcome: 'ok' | 'unknown' };
}

/**
 * Generates the history of a store that applies each operation atomically at one point between its start and its end.
 */
export function transactionalHistory(random: Random, shape: TxnShape): History {
  const planned: Planned[] = [];
  const clocks = Array.from({ length: shape.clients }, () => 0);
  for (let i = 0; i < shape.operations; i++) {
    const client = i % shape.clients;
    const start = (clocks[client] ?? 0) + random.next();
    const end = start + random.next() * shape.overlap;
    clocks[client] = end;
    const isUnknown = random.chance(shape.unknownShare);
    const latest = isUnknown ? end + random.next() * 20 * shape.overlap : end;
    const isNever = isUnknown && random.chance(0.3);
    const at = isNever ? Number.POSITIVE_INFINITY : start + random.next() * (latest - start);
    const common = { client: String(client), start, end, outcome: isUnknown ? 'unknown' : 'ok' } as const;
    planned.push({ at, asked: i === 0 ? connect(shape) : ask(random, shape), common });
  }
  planned.sort((a, b) => a.at - b.at);
  const store: Store = new Map();
  const operations = planned.map(({ at, asked, common }) => {
    const answer = at === Number.POSITIVE_INFINITY ? {} : run(store, asked);
    const told = common.outcome === 'ok' ? forgetting(random, shape.toldShare, answer) : {};
    return Object.assign({}, common, asked, told) as Operation;
  });
  return { operations };
}

/** Joins all keys into one group, so that scans and prefix deletions are checked as atomic. */
function connect({ keys }: TxnShape): Asked {
  const success = Array.from({ length: keys }, (_, i): Action => ({ op: 'get', key: `k${i}` }));
  return { op: 'txn', compares: [], success, failure: [] };
}

function ask(random: Random, shape: TxnShape): Asked {
  if (!random.chance(shape.txnShare)) return act(random, shape);
  const branch = () => Array.from({ length: random.below(4) }, () => act(random, shape));
  const compares = Array.from({ length: random.below(3) }, () => compare(random, shape));
  return { op: 'txn', compares, success: branch(), failure: random.chance(0.5) ? [] : branch() };
}

function act(random: Random, shape: TxnShape): Action {
  const key = `k${random.below(shape.keys)}`;
  const kind = random.next();
  if (kind < 0.35) return { op: 'get', key };
  if (kind < 0.65) return { op: 'put', key, value: String(random.below(shape.values)) };
  if (kind < 0.8) return { op: 'add', key, delta: String(1 + random.below(2)) };
  if (kind < 0.9) return { op: 'delete', key };
  return kind < 0.97 ? { op: 'scan', prefix: 'k' } : { op: 'delete-prefix', prefix: 'k' };
}

function compare(random: Random, shape: TxnShape): Compare {
  const key = `k${random.below(shape.keys)}`;
  const comparison = random.pick(['=', '!=', '<', '>'] as const);
  const kind = random.next();
  if (kind < 0.2) return { key, target: 'exists', exists: random.chance(0.5) };
  if (kind < 0.7 || !shape.versions)
    return { key, target: 'value', comparison, value: String(random.below(shape.values)) };
  return { key, target: 'version', comparison, number: random.below(3) };
}

/** Omits some of the optional results of a response. */
function forgetting(random: Random, toldShare: number, answer: object): object {
  const copy = { ...answer } as { value?: unknown; deleted?: unknown; results?: ActionResult[] };
  if (!random.chance(toldShare)) delete copy.deleted;
  if (copy.results === undefined) return copy;
  return { ...copy, results: copy.results.map((result) => (random.chance(toldShare) ? result : {})) };
}

/** Executes a request on the store and returns the response. */
function run(store: Store, asked: Asked): object {
  if (asked.op !== 'txn') return runAction(store, asked);
  const succeeded = asked.compares.every((each) => isTrue(store, each));
  const results = (succeeded ? asked.success : asked.failure).map((action) => runAction(store, action));
  return { succeeded, results };
}

function isTrue(store: Store, told: Compare): boolean {
  const entry = store.get(told.key);
  if (told.target === 'exists') return (entry !== undefined) === told.exists;
  if (told.target === 'value' && entry === undefined) return told.comparison === '!=';
  const [left, right] =
    told.target === 'value' ? [entry?.value ?? '', told.value] : [entry?.version ?? 0, told.number];
  switch (told.comparison) {
    case '=':
      return left === right;
    case '!=':
      return left !== right;
    case '<':
      return left < right;
    case '>':
      return left > right;
  }
}

function runAction(store: Store, action: Action): ActionResult {
  const set = (key: string, value: string) => {
    store.set(key, { value, version: (store.get(key)?.version ?? 0) + 1 });
  };
  switch (action.op) {
    case 'get':
      return { value: store.get(action.key)?.value ?? null };
    case 'put':
      set(action.key, action.value);
      return {};
    case 'add': {
      const sum = String(Number(store.get(action.key)?.value ?? 0) + Number(action.delta));
      set(action.key, sum);
      return { value: sum };
    }
    case 'delete':
      return { deleted: store.delete(action.key) ? 1 : 0 };
    case 'scan': {
      const entries = [...store].map(([key, { value }]) => ({ key, value }));
      return { entries: entries.sort((a, b) => (a.key < b.key ? -1 : 1)) };
    }
    case 'delete-prefix': {
      const deleted = store.size;
      store.clear();
      return { deleted };
    }
  }
}

type Mutable = { -readonly [K in keyof Operation]: Operation[K] } & Record<string, unknown>;

/** Changes a few responses, outcomes or timestamps of a history. The result may or may not be linearizable. */
export function spoilTransactions(random: Random, history: History, changes: number): History {
  const operations = structuredClone(history.operations) as unknown as Mutable[];
  for (let i = 0; i < changes; i++) {
    const operation = random.pick(operations);
    const [isMoved, isTurned] = [random.chance(0.3), random.chance(0.3)];
    if (isMoved) {
      const length = (operation.end ?? 0) - operation.start;
      operation.start = random.next() * (random.pick(operations).end ?? 1);
      operation.end = operation.start + length * random.next();
    } else if (operation.outcome !== 'ok') {
      operation.outcome = 'fail';
    } else if (operation.op === 'txn' && isTurned && namesKeys(operation)) {
      const isSuccess = operation['succeeded'] !== true;
      operation['succeeded'] = isSuccess;
      const branch = operation[isSuccess ? 'success' : 'failure'] as Action[];
      operation['results'] = branch.map(() => ({}));
    } else {
      const told = operation.op === 'txn' ? ((operation['results'] ?? []) as ActionResult[]) : [operation];
      spoilAnswer(random, random.pick([...told, {}]) as Mutable);
    }
  }
  return { ...history, operations: operations as unknown as Operation[] };
}

/** A transaction that references no key belongs to no partition, regardless of its response. */
function namesKeys(txn: Mutable): boolean {
  return ['compares', 'success', 'failure'].some((part) => (txn[part] as unknown[]).length > 0);
}

function spoilAnswer(random: Random, answer: Mutable): void {
  const value = () => String(random.below(4));
  const isRead = answer.op === undefined || answer.op === 'get' || answer.op === 'add';
  if (answer['value'] !== undefined && isRead) answer['value'] = random.chance(0.2) ? null : value();
  if (answer['deleted'] !== undefined) answer['deleted'] = random.below(2);
  for (const entry of (answer['entries'] ?? []) as { value: string }[]) {
    if (random.chance(0.5)) entry.value = value();
  }
}

/**
 * Tries every ordering, and every subset of the operations with an unknown outcome. Suitable for a dozen operations at
 * most. All keys are initially absent.
 */
export function bruteForceTransactions(history: History): boolean {
  const operations = history.operations.filter(({ outcome }) => outcome !== 'fail');
  const tried = new Set<string>();
  const canGoOn = (left: number, store: Store): boolean => {
    const name = `${left} ${JSON.stringify([...store].sort(([a], [b]) => (a < b ? -1 : 1)))}`;
    if (tried.has(name)) return false;
    tried.add(name);
    const mustCome = operations.filter((each, i) => (left & (1 << i)) !== 0 && each.outcome === 'ok');
    if (mustCome.length === 0) return true;
    const firstEnd = Math.min(...mustCome.map(({ end }) => end ?? 0));
    return operations.some((operation, i) => {
      if ((left & (1 << i)) === 0 || operation.start > firstEnd) return false;
      const after: Store = new Map(store);
      const answer = run(after, operation as unknown as Asked);
      // Also checks the responses of operations that are still open in the counterexample but completed later.
      if (!agrees(operation, answer)) return false;
      return canGoOn(left & ~(1 << i), after);
    });
  };
  return canGoOn(2 ** operations.length - 1, new Map());
}

function agrees(told: object, answer: object): boolean {
  const fields = told as Record<string, unknown>;
  return Object.entries(answer).every(([name, value]) => {
    if (fields[name] === undefined || ('op' in told && told.op === 'put')) return true;
    if (name !== 'results') return JSON.stringify(fields[name]) === JSON.stringify(value);
    const results = fields[name] as object[];
    return (value as object[]).every((each, i) => agrees(results[i] ?? {}, each));
  });
}
