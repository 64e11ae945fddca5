/** Starts an HTTP server with a FakeReplica. It is closed when the test ends. */
import { TransferBudget } from '@kvd/socket';
import type { PeerStats } from '@kvd/transport';
import type { Test } from 'tap';
import { asFlag, type Certificates, LogMetrics, LogReaders, ProtectedMode, systemClock } from '@kvd/host';
import { Chaos } from '../src/faults/chaos.js';
import { DEFAULT_HTTP_LIMITS, type HttpLimits, TRANSFER_BYTES_MAX } from '../src/http/http-limits.js';
import { HttpServer } from '../src/http/http-server.js';
import type { OriginRules } from '../src/http/origin-check.js';
import type { DaemonInfo } from '../src/http/routes/admin-routes.js';
import { LogStreams } from '../src/http/routes/backup/log-routes.js';
import { type SnapshotPorts, SnapshotStreams } from '../src/http/routes/backup/snapshot-routes.js';
import { LiveStreams } from '../src/http/routes/console/live-routes.js';
import { SlotRoutes } from '../src/http/routes/console/slot-routes.js';
import { WatchStreams } from '../src/http/routes/kv/watch-routes.js';
import { LiveHub } from '../src/live/live-hub.js';
import { SlotReader } from '../src/live/slot-reader.js';
import { SlotTimesCollector } from '../src/live/slot-times-collector.js';
import { StepRecorder } from '../src/live/step-recorder.js';
import { LoopLag } from '../src/metrics/loop-lag.js';
import { Metrics } from '../src/metrics/metrics.js';
import { RequestMeter } from '../src/metrics/request-meter.js';
import { RequesterCache } from '../src/requests/requester-cache.js';
import type { Requester } from '../src/requests/requester.js';
import { FakeReplica } from './fake-replica.js';

const PEER: PeerStats = {
  id: 2,
  address: '127.0.0.1:15001',
  incoming: true,
  connected: true,
  framesReceived: 6,
  messagesReceived: 66,
  bytesReceived: 60,
  framesSent: 7,
  messagesSent: 77,
  bytesSent: 70,
  droppedDown: 8,
  droppedFull: 9,
  bufferedBytes: 0,
};

export interface Served {
  readonly replica: FakeReplica;
  readonly port: number;
  readonly server: HttpServer;
  readonly facts: { failure: string; stopping: boolean };
  readonly requester: Requester;
}

export async function serve(
  t: Test,
  limits: Partial<HttpLimits> = {},
  state: SnapshotPorts['state'] = null,
  originRules: OriginRules = { hosts: new Set(), origins: new Set() },
  certificates: Certificates | null = null,
): Promise<Served> {
  const replica = new FakeReplica();
  const meter = new RequestMeter(replica);
  const requesters = new RequesterCache(meter);
  const requester = requesters.anonymous;
  const facts = { failure: '', stopping: false };
  const chaos = new Chaos(
    { failRate: 0, intervalMs: 1_000, downMs: 1_000, roles: ['acceptor'] },
    { replica, random: Math.random, clock: systemClock, log: () => undefined },
  );
  const metrics = new Metrics(1, '1.2.3', meter, {
    status: () => replica.status(),
    keys: () => 4,
    clockOffsetMs: () => 1_500,
    log: new LogMetrics({
      peers: () => [PEER],
      slowMs: () => replica.slowMs,
      diskSpace: () => ({
        disk: { freeBytes: 5, totalBytes: 9 },
        dataBytes: 3,
        isReserveReleased: false,
        repairs: [],
      }),
    }),
    chaosKills: () => chaos.kills,
    httpRequests: () => server.activeRequests,
    clients: () => ({ connections: 3, bytesIn: 4, bytesOut: 5 }),
    etcdBytes: () => undefined,
    recentLag: () => new LoopLag().recent(),
  });
  const allFacts = (): DaemonInfo => ({ version: '1.2.3', uptimeMs: 5, exposure: '', ...facts });
  const recorder = new StepRecorder(
    1,
    () => 7,
    () => live.onSteps(),
  );
  const live: LiveHub = new LiveHub({
    replica,
    recorder,
    clock: systemClock,
    nowMs: () => performance.now(),
    describe: () => ({ status: replica.status(), load: null }),
  });
  const server: HttpServer = new HttpServer(
    {
      targets: {
        replica,
        requesters,
        authorizer: { refusalOf: () => null },
        protectedMode: new ProtectedMode({ insecure: false, tls: null, nameOf: asFlag }),
        certificates: null,
        transfers: new TransferBudget(TRANSFER_BYTES_MAX),
        watches: new WatchStreams(replica),
        snapshots: new SnapshotStreams({
          state,
          version: 'test',
          status: () => replica.status(),
          wallMs: () => 7,
          comparisons: replica.comparisons,
        }),
        log: new LogStreams({
          state: null,
          source: {
            origin: () => ({ clusterId: '', replicaId: 1, version: 'test' }),
            storedSlots: () => ({ truncatedThrough: 0, chosenThrough: 0 }),
            holeThrough: () => null,
            checkpoint: () => ({ slot: 0, revision: 0, stateHash: '' }),
            read: async () => [],
          },
          spool: { has: () => false, async *read() {} },
          readers: new LogReaders(() => 0),
          request: (request) => requester.request(request),
          refusalOf: () => null,
        }),
        live: new LiveStreams(live, 1, () => null),
        slots: new SlotRoutes({
          status: () => replica.status(),
          times: recorder.times,
          collector: new SlotTimesCollector(replica, recorder.times, systemClock),
          reader: new SlotReader({ read: (_from, _through, _bytes, done) => done(null, []) }, recorder.times),
        }),
        hourStats: { json: () => Promise.resolve({ replicas: [] }) },
        chaos,
        metrics,
        daemonInfo: allFacts,
      },
      upgrades: new Map([['/client', (_request, socket) => void socket.end('HTTP/1.1 101 Mine\r\n\r\n')]]),
      originRules,
      certificates,
      log: () => undefined,
    },
    { ...DEFAULT_HTTP_LIMITS, ...limits },
  );
  const { port } = await server.listen({ host: '127.0.0.1', port: 0 });
  t.teardown(async () => {
    chaos.stop();
    live.stop();
    requester.close();
    await server.close(0);
  });
  return { replica, port, server, facts, requester };
}
