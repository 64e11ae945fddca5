/**
 * Reads two third-party formats of operation histories, so that kvd's linearizability checker can check them:
 *
 * - The log of Jepsen's etcd test: `… jepsen.util - 3 :invoke :cas [1 2]`. It has one register, initially nil.
 * - EDN maps (Clojure's data notation), as in the key-value tests of the porcupine checker: `{:process 3, :type :ok, :f
 *   :get, :key "a", :value "x"}`. There are many keys, each initially the empty string, and nil is equivalent to the
 *   empty string.
 *
 * Both have two events for an operation: its invocation and, later, its completion. A process is a client. The line
 * number serves as the timestamp, which also advances between the events of one line. An operation that never completes, or completes with `:info`, has an unknown
 * outcome.
 */
import { type Edn, EdnNumber, EdnString, parseEdn } from './edn.js';
import { type History, malformed, type Operation, type Outcome, type Value } from '../history/operation.js';

interface JepsenEvent {
  readonly process: string;
  readonly type: 'invoke' | Outcome;
  /** The kind of operation, which Jepsen calls the function (`:f`). */
  readonly f: 'get' | 'put' | 'append' | 'delete' | 'cas';
  readonly key: string;
  /** The value that was read, or is to be written or appended. For cas, the new value. */
  readonly value?: Value;
  /** The value that a cas expects. */
  readonly expected?: Value;
  /** True for a cas that was executed but whose comparison failed. */
  readonly failedComparison?: boolean;
  readonly error?: string;
}

const LOG_LINE = /jepsen\.util - (\S+)\s+(:\S+)\s+(:\S+)\s+(.*?)\s*$/;
const EVENT_TYPES = new Map<unknown, JepsenEvent['type']>([
  [':invoke', 'invoke'],
  [':ok', 'ok'],
  [':fail', 'fail'],
  [':info', 'unknown'],
]);
const FUNCTIONS = new Map<unknown, JepsenEvent['f']>([
  [':read', 'get'],
  [':get', 'get'],
  [':write', 'put'],
  [':put', 'put'],
  [':append', 'append'],
  [':delete', 'delete'],
  [':cas', 'cas'],
]);

/** The key in histories of a single register. */
const REGISTER = 'register';

/** Parses a line of Jepsen's log. Returns undefined for an action of the nemesis, Jepsen's fault injector. */
export function parseJepsenLine(text: string): JepsenEvent | undefined {
  const [, process = '', typeName, functionName, argument = ''] = LOG_LINE.exec(text) ?? [];
  if (process === ':nemesis') return undefined;
  const type = EVENT_TYPES.get(typeName);
  const f = FUNCTIONS.get(functionName);
  if (type === undefined || f === undefined || !/^\d+$/.test(process)) {
    throw malformed('expected a line "jepsen.util - PROCESS :TYPE :OPERATION VALUE"');
  }
  const value = parseEdn(argument);
  // `:fail` on a cas with its [from to] values means that the cas ran and its comparison failed. For the checker that
  // is outcome `ok`, since `fail` means "not executed". Any other failure or timeout has a reason in place of the
  // values.
  const failedComparison = type === 'fail' && f === 'cas' && Array.isArray(value);
  const event = { process, type: failedComparison ? 'ok' : type, f, key: REGISTER, failedComparison };
  return { ...event, ...(valuesOf(event.type, f, value) ?? { error: argument }) };
}

/** Parses an EDN map. Returns undefined for an action of the nemesis. */
export function parseEdnEvent(text: string): JepsenEvent | undefined {
  const map = parseEdn(text);
  if (!(map instanceof Map)) throw malformed('expected a map {:process …, :type …, :f …, :value …}');
  const process = map.get(':process');
  if (process === ':nemesis') return undefined;
  const type = EVENT_TYPES.get(map.get(':type'));
  const f = FUNCTIONS.get(map.get(':f'));
  if (!(process instanceof EdnNumber)) throw malformed(':process is not a number');
  if (type === undefined) throw malformed(':type is not one of :invoke :ok :fail :info');
  if (f === undefined) throw malformed(':f is not one of :read :get :write :put :append :delete :cas');
  const values = valuesOf(type, f, map.get(':value'));
  const key = map.has(':key') ? (textOf(map.get(':key')) ?? '') : REGISTER;
  return { process: process.text, type, f, key, ...values };
}

/** The values of an event. Undefined for a failure or a timeout, which have none. */
function valuesOf(
  type: JepsenEvent['type'],
  f: JepsenEvent['f'],
  value?: Edn,
): Pick<JepsenEvent, 'value' | 'expected'> | undefined {
  if (type === 'fail' || type === 'unknown') return undefined;
  if (f !== 'cas') return { value: textOf(value) };
  if (!Array.isArray(value) || value.length !== 2) throw malformed('the value of a cas is not [from to]');
  return { value: textOf(value[1]), expected: textOf(value[0]) };
}

function textOf(value: Edn = null): Value {
  if (value === null || typeof value === 'string') return value;
  if (value instanceof EdnString || value instanceof EdnNumber) return value.text;
  throw malformed('a key or value is neither a string nor a number nor nil');
}

/** Builds a history event by event, pairing the invocation of each operation with its completion. */
export class EventsReader {
  private readonly operations: Operation[] = [];
  /** The in-flight operation of each process, and its index in `operations`. */
  private readonly inFlight = new Map<
    string,
    { event: JepsenEvent; index: number; line: number; start: number }
  >();
  private time = 0;

  /** `initial` is what a key holds before it is written. A nil in the history means the same. */
  constructor(
    private readonly parse: (text: string) => JepsenEvent | undefined,
    private readonly initial: Value,
  ) {}

  get history(): History {
    return { operations: this.operations, initial: this.initial };
  }

  /** @throws HistoryError, without a line number */
  add(text: string, line: number): void {
    const event = this.parse(text);
    if (event === undefined) return;
    const { process, type, f, key, error } = event;
    this.time = Math.max(this.time + 1, line);
    if (type === 'invoke') {
      // A process that invokes a new operation has abandoned the one in flight.
      this.inFlight.set(process, { event, index: this.operations.length, line, start: this.time });
      this.operations.push({
        client: process,
        start: this.time,
        end: null,
        outcome: 'unknown',
        line,
        ...this.operationFieldsOf(event),
      });
      return;
    }
    const invocation = this.inFlight.get(process);
    if (invocation?.event.f !== f || invocation.event.key !== key) {
      throw malformed(`process ${process} completes a ${f} that it did not invoke`);
    }
    this.inFlight.delete(process);
    this.operations[invocation.index] = {
      client: process,
      start: invocation.start,
      end: this.time,
      outcome: type,
      line: invocation.line,
      ...(error !== undefined && { error }),
      ...this.operationFieldsOf(invocation.event, type === 'ok' ? event : undefined),
    };
  }

  /**
   * Converts an invocation to the request fields of an `Operation`, plus the response fields if `completion` is given.
   * A write of null (absent) becomes a delete.
   */
  private operationFieldsOf({ f, key, ...request }: JepsenEvent, completion?: JepsenEvent) {
    const value = request.value ?? this.initial;
    if (f === 'get') return { op: f, key, ...(completion && { value: completion.value ?? this.initial }) };
    if (f === 'append') return { op: f, key, value: value ?? '' };
    if (f !== 'cas')
      return value === null ? ({ op: 'delete', key } as const) : ({ op: 'put', key, value } as const);
    const expected = request.expected ?? this.initial;
    return { op: f, key, expected, value, ...(completion && { swapped: !completion.failedComparison }) };
  }
}
