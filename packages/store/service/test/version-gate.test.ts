/** The check of a request against the cluster version, while a cluster is being bootstrapped. */
import type { LogHandle } from '@kvd/log-core';
import { NO_TOKEN, type Request } from '@kvd/protocol';
import { test } from 'tap';
import { VersionGate } from '../src/requests/version-gate.js';

const preference = {
  type: 'members',
  change: { type: 'prefer-leader', sites: ['berlin'] },
} as unknown as Request;

function checkBeforeBootstrap(isLeading: boolean): string {
  const log = {
    cluster: { members: [], version: 0 },
    leadership: { isLeading, isEstablished: false },
  };
  return new VersionGate(log as unknown as LogHandle).checkRequest(preference, NO_TOKEN).type;
}

test('the first leader holds back a request that needs a cluster version, until that version is chosen', async (t) => {
  t.equal(checkBeforeBootstrap(true), 'undecided');
  t.equal(checkBeforeBootstrap(false), 'passed', 'any other replica leaves the decision to the leader');
});
