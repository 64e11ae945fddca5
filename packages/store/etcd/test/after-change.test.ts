/** Tests the response to a write that was applied, but whose return values can no longer be read. */
import type { CommandResult, Response } from '@kvd/store-protocol';
import { NO_TOKEN, tokenIdOf } from '@kvd/store-protocol';
import { test } from 'tap';
import { FakeReplica } from '../../daemon/test/fake-replica.js';
import { deleteRange, put } from '../src/services/kv-service.js';
import { txn } from '../src/kv/txn.js';
import { DeleteRangeRequest, PutRequest, TxnRequest } from '../src/codec/kv-messages.js';
import type { Caller, EtcdPorts } from '../src/ports.js';
import { type CallChannel, ResponseMemory } from '../src/kv/response-memory.js';
import { ResponseHeaders } from '../src/services/id-mapping.js';

const headers = new ResponseHeaders(new FakeReplica());
const UNKNOWN = { message: 'etcdserver: request timed out' };
const key = Buffer.from('a');

/** Returns a caller for which every write succeeds with this result and every read fails. */
function callerWith(result: CommandResult, code: 'KVD_COMPACTED' | 'KVD_UNAVAILABLE'): Caller {
  const failed: Response = { type: 'error', code, message: 'it cannot be read', outcome: 'not-done' };
  const replicaClient = {
    request: () => Promise.resolve(failed),
    session: { mutate: () => Promise.resolve<Response>({ type: 'result', result }) },
  };
  const channel: CallChannel = {
    timeoutMs: 1_000,
    isDisconnected: () => false,
    onDisconnect: () => () => undefined,
    isWritable: () => true,
    whenWritable: (callback) => callback(),
  };
  return {
    ...channel,
    ports: {} as EtcdPorts,
    headers,
    requiresLeader: false,
    userId: NO_TOKEN,
    replicaClient,
    remoteAddress: '',
    connection: {},
    memory: new ResponseMemory(channel),
  };
}

for (const code of ['KVD_COMPACTED', 'KVD_UNAVAILABLE'] as const) {
  test(`a write that was applied is not reported as having failed with ${code}`, async (t) => {
    const one = PutRequest.decode(PutRequest.encode({ key, prev_kv: true }));
    await t.rejects(put(callerWith({ type: 'put', revision: 7 }, code), one), UNKNOWN);

    const deletion = DeleteRangeRequest.decode(DeleteRangeRequest.encode({ key, prev_kv: true }));
    const deleted: CommandResult = { type: 'deleted', revision: 7, deleted: 1 };
    await t.rejects(deleteRange(callerWith(deleted, code), deletion), UNKNOWN);

    const all = TxnRequest.decode(TxnRequest.encode({ success: [{ request_put: { key, prev_kv: true } }] }));
    const done: CommandResult = { type: 'txn', succeeded: true, revision: 7, results: [{ type: 'put' }] };
    await t.rejects(txn(callerWith(done, code), all), UNKNOWN);
  });
}

test('a write that would return data the client may not read is rejected before it is applied', async (t) => {
  const forbidden: Response = {
    type: 'error',
    code: 'KVD_FORBIDDEN',
    message: 'it may only write',
    outcome: 'not-done',
  };
  const caller: Caller = {
    ...callerWith({ type: 'put', revision: 7 }, 'KVD_UNAVAILABLE'),
    userId: tokenIdOf('a token'),
    replicaClient: {
      request: () => Promise.resolve(forbidden),
      session: { mutate: () => Promise.reject(new Error('it was done')) },
    },
  };
  const REFUSED = { message: 'etcdserver: permission denied' };
  const one = PutRequest.decode(PutRequest.encode({ key, prev_kv: true }));
  await t.rejects(put(caller, one), REFUSED);
  const deletion = DeleteRangeRequest.decode(DeleteRangeRequest.encode({ key, prev_kv: true }));
  await t.rejects(deleteRange(caller, deletion), REFUSED);
  const both = { success: [{ request_put: { key } }], failure: [{ request_range: { key } }] };
  await t.rejects(txn(caller, TxnRequest.decode(TxnRequest.encode(both))), REFUSED);
});
