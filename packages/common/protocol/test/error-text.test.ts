/** Error messages include their causes, whatever value was thrown. */
import t from 'tap';
import { errorMessage, errorReport } from '../src/text/error-text.js';

const caused = (message: string, cause: unknown): Error => new Error(message, { cause });

t.test('causes and aggregated errors follow the message, each once', async (t) => {
  t.equal(errorMessage(caused('a', caused('b', { status: 503 }))), 'a: b: { status: 503 }');
  t.equal(errorMessage(new AggregateError([new Error('x'), caused('y', 'z'), new Error('x')])), 'x; y: z');
  t.equal(errorMessage(caused('cannot read: no disk', new Error('no disk'))), 'cannot read: no disk');
  t.equal(errorMessage(Object.assign(new Error('hang up'), { code: 'ECONNRESET' })), 'hang up (ECONNRESET)');
  t.equal(errorMessage(new RangeError()), 'RangeError');
});

t.test('cycles, long cause chains and throwing getters give a short message', async (t) => {
  const cycle = new Error('a');
  cycle.cause = caused('b', cycle);
  t.equal(errorMessage(cycle), 'a: b');
  let chain = new Error('root');
  for (let i = 0; i < 20_000; i += 1) chain = caused(`link ${i}`, chain);
  t.ok(errorMessage(chain).length < 2_000);
  t.match(errorMessage(chain), /root$/, 'the root cause is kept');
  const hostile = Object.defineProperty(new Error('x'), 'cause', { get: () => JSON.parse('{') as unknown });
  t.type(errorReport(hostile), 'string');
});

t.test('an error report has the current message, followed by the stack', async (t) => {
  const error = new TypeError('first');
  void error.stack;
  error.message = 'changed';
  t.match(errorReport(error), /^TypeError: changed\n +at /);
});
