/** Generates a program from a seed. Programs are small and have few names, so that their calls interfere. */
import { seededRandom } from '../../../support/random.js';
import { ERROR_KINDS } from './errors.js';
import { type Call, DEFERRED_SIGNAL, type Program, SIGNAL_NAMES, type Statement } from './program.js';

/** The longest that a step, a sleep or a timeout takes. */
export const DURATION_MS_MAX = 30;
const CALLS_MAX = 6;
const EVENTS_WITHIN_MS = 80;

export function generateProgram(seed: number): Program {
  return new Generator(seededRandom(seed)).program();
}

/** A program with compensations in `job.nonCancelable()`, whose job is asked to cancel. */
export function generateCanceledProgram(seed: number): Program {
  const random = seededRandom(seed);
  const withScopes = (statement: Statement, isSecondBlock = false): Statement => {
    const isTry = statement.type === 'catch' || statement.type === 'finally';
    const inner: Statement =
      'parts' in statement
        ? { ...statement, parts: statement.parts.map((part, index) => withScopes(part, isTry && index > 0)) }
        : statement;
    return random() < (isSecondBlock ? 0.7 : 0.1) ? { type: 'scope', parts: [inner] } : inner;
  };
  const program = new Generator(random).program();
  return {
    ...program,
    body: withScopes(program.body),
    cancelAtMs: Math.ceil(random() * EVENTS_WITHIN_MS),
    strictCancellation: random() < 0.75,
  };
}

const CALL_MIXES = [
  ['step', 'step', 'failing', 'failing', 'transaction', 'sleep', 'signal', 'signal', 'child'],
  ['step', 'failing', 'failing', 'failing', 'transaction', 'sleep'],
  ['step', 'failing', 'sleep', 'signal', 'signal', 'signal', 'signal'],
] as const;

class Generator {
  /** Many faults need several calls of one kind, which an even mix seldom has. */
  private readonly mix: (typeof CALL_MIXES)[number];

  constructor(private readonly random: () => number) {
    this.mix = this.pick(CALL_MIXES);
  }

  program(): Program {
    const atMs = (): number => this.between(1, EVENTS_WITHIN_MS);
    return {
      method: this.pick(['workflow', 'workflow', 'work']),
      body: this.statement(this.between(2, CALLS_MAX)),
      signals: Array.from({ length: this.between(0, 3) }, () => ({ name: this.signalName(), atMs: atMs() })),
      ...(this.random() < 0.15 && { cancelAtMs: atMs() }),
    };
  }

  /** A statement with about `size` calls. */
  private statement(size: number): Statement {
    if (size <= 1) return this.smallStatement();
    const half = (): Statement[] => [this.statement(Math.ceil(size / 2))];
    const type = this.pick([
      ...([
        'sequence',
        'sequence',
        'loop',
        'loop',
        'pool',
        'catch',
        'catch',
        'finally',
        'remind',
        'child',
      ] as const),
      ...(['all', 'all', 'allSettled', 'race', 'race', 'race', 'any', 'defer', 'progress'] as const),
    ]);
    switch (type) {
      case 'sequence':
      case 'catch':
      case 'finally':
        return { type, parts: this.parts(size) };
      case 'loop':
        return { type, rounds: this.pick([2, 2, 3]), parts: half() };
      case 'pool':
        return { type, rounds: 3, parts: half() };
      case 'defer': {
        const call = this.call();
        const parts = [this.statement(size - 1)];
        return { type, call: call.type === 'signal' ? { ...call, name: DEFERRED_SIGNAL } : call, parts };
      }
      case 'progress':
        return { type, parts: [this.statement(size - 1)] };
      case 'remind':
        return {
          type,
          wait: this.call(),
          ms: this.duration(),
          rounds: this.between(1, 2),
          parts: size > 2 ? [this.statement(size - 3)] : [],
        };
      case 'child':
        return { type: 'sequence', parts: [{ type, parts: [this.statement(size - 2)] }, this.call()] };
      default:
        return { type, parts: this.parts(size), isChained: this.random() < 0.3 };
    }
  }

  private smallStatement(): Statement {
    const draw = this.random();
    if (draw < 0.15) return { type: 'race', parts: [this.call(), this.call()] };
    return draw < 0.35
      ? { type: this.pick(['catch', 'catch', 'sequence']), parts: [this.call()] }
      : this.call();
  }

  private parts(size: number): Statement[] {
    const first = this.between(1, size - 1);
    const rest = size - first;
    return [
      this.statement(first),
      ...(rest > 1 && this.random() < 0.3 ? this.parts(rest) : [this.statement(rest)]),
    ];
  }

  private call(): Call {
    const name = this.pick(['a', 'a', 'b']);
    const type = this.pick(this.mix);
    switch (type) {
      case 'step':
        return { type, name, takesMs: this.pick([0, this.duration()]) };
      case 'failing':
        return {
          type: 'step',
          name,
          takesMs: this.pick([0, this.duration()]),
          failures: this.between(1, 2),
          error: this.pick(ERROR_KINDS),
          attempts: this.pick([1, 1, 2]),
          backoffMs: this.pick([0, 10]),
        };
      case 'transaction':
        return { type, name, fails: this.random() < 0.25 };
      case 'sleep':
        return { type, ms: this.duration() };
      case 'signal':
        return { type, name: this.signalName(), ...(this.random() < 0.4 && { timeoutMs: this.duration() }) };
      case 'child':
        return { type, parts: this.random() < 0.5 ? [] : [this.call()] };
    }
  }

  private signalName(): string {
    return SIGNAL_NAMES[this.random() < 0.75 ? 0 : 1];
  }

  private duration(): number {
    return this.between(1, DURATION_MS_MAX);
  }

  private between(min: number, max: number): number {
    return min + Math.floor(this.random() * (max - min + 1));
  }

  private pick<const T>(items: readonly T[]): T {
    return items[this.between(0, items.length - 1)] as T;
  }
}
