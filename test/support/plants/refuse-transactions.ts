/** Planted bug: all transactions are rejected, except the one that opens the bank. */
import { decodeCommand } from '@kvd/store-protocol';
import { Replica } from '@kvd/store-service';
import { wrap } from '../../../packages/verify/sim/src/bugs/patch.js';

function isRejected(bytes: Uint8Array): boolean {
  const command = decodeCommand(bytes);
  if (command.type === 'keyed') return isRejected(command.command);
  // Opening the bank writes all accounts in one transaction.
  return command.type === 'txn' && command.success.length < 10;
}

wrap(Replica.prototype, 'request', (submit) => (sink, requestId, request) => {
  if (request.type !== 'mutate' || !isRejected(request.command)) return submit(sink, requestId, request);
  const message = 'transactions are refused';
  sink.reply(requestId, { type: 'error', code: 'KVD_BAD_REQUEST', message, outcome: 'not-done' });
});
