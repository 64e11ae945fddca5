/**
 * gRPC's Health service (grpc/health/v1/health.proto). A replica is SERVING while it can serve linearizable requests.
 * The empty second argument of each method means that it has no path in the JSON gateway.
 */
import { Empty } from '../codec/kv-messages.js';
import { define, enumeration } from '../codec/message.js';
import type { Caller } from '../ports.js';
import { allowUnauthenticated, stream, unary } from './method.js';

const HEALTH_POLL_MS = 1_000;
const SERVING_STATUS = ['UNKNOWN', 'SERVING', 'NOT_SERVING', 'SERVICE_UNKNOWN'];
const HealthResponse = define({ status: enumeration(1, SERVING_STATUS) });

export const HEALTH = [
  unary('grpc.health.v1.Health/Check', '', Empty, HealthResponse, (caller) => ({ status: healthOf(caller) })),
  stream('grpc.health.v1.Health/Watch', '', Empty, HealthResponse, (caller, responses) => {
    let lastSent = -1;
    const sendIfChanged = (): void => {
      const current = healthOf(caller);
      if (current !== lastSent) responses.send({ status: current });
      lastSent = current;
    };
    const timer = setInterval(sendIfChanged, HEALTH_POLL_MS);
    return { onMessage: sendIfChanged, onClosed: () => clearInterval(timer) };
  }),
].map(allowUnauthenticated);

function healthOf({ ports }: Caller): number {
  return SERVING_STATUS.indexOf(ports.replica.status().ready ? 'SERVING' : 'NOT_SERVING');
}
