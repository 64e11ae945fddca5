/**
 * The routes with which the web console injects faults into a development cluster on this machine (LIVE.md). They exist
 * only on replicas run by `kvctl cluster` or `npm start`, and only while no other machine can reach them.
 *
 * POST /v1/local takes an action on any replica, such as {"do":"kill","replica":2}, and passes it to a kvctl process.
 * kvctl signals processes itself. For faults inside a replica (network, disk, Paxos roles), kvctl calls PUT
 * /v1/local/faults on that replica. POST /v1/local with {"drill":NAME} runs a scripted failure test instead.
 */
import type { ServerResponse } from 'node:http';
import { createInterface } from 'node:readline';
import { KvdError } from '@kvd/protocol';
import type { PeerMesh } from '@kvd/transport';
import { integerIn } from '@kvd/host';
import type { Chaos } from '../../../faults/chaos.js';
import type { LinkFaults } from '../../../faults/link-faults.js';
import type { LocalCluster } from '../../../faults/local-cluster.js';
import type { SlowLog } from '../../../faults/slow-log.js';
import type { Fields } from '../../../log/fields.js';
import { PAXOS_ROLES } from '../../../options/option-table.js';
import { type HttpCall, validateBody } from '../../call.js';
import { isThirdPartyRequest } from '../../origin-check.js';
import { COMMON_HEADERS, type HttpResponse, jsonResponse, OK } from '../../respond.js';
import * as v from 'valibot';

const SLOW_MS_MAX = 60_000;
/** How long a drill (a scripted failure scenario, `kvctl drill run`) injects its faults by default. */
const DRILL_SECONDS = 10;
const DRILL_SECONDS_MAX = 600;
/** A drill loads the machine so heavily that two at once would distort each other's results. */
const DRILLS_MAX = 1;

// Valibot schemas of the body fields. `replica` is a replica id, and a `side` is one side of a partition.
const replica = integerIn(1);
const role = v.picklist(PAXOS_ROLES);
const slowMs = integerIn(0, SLOW_MS_MAX);
/** Network partitions heal automatically after this time, unless the request specifies another. */
const PARTITION_SECONDS = 30;
const PARTITION_SECONDS_MAX = 300;
const seconds = integerIn(1, PARTITION_SECONDS_MAX);
const side = v.pipe(v.array(replica), v.minLength(1));
const PROCESS_ACTIONS = ['kill', 'restart', 'pause', 'resume', 'cut-off', 'reconnect', 'wipe'] as const;

/**
 * The body of POST /v1/local. `cut-off` isolates one replica, `cut` partitions the cluster into `sides`, and `mend`
 * heals such a partition.
 */
const ACTION = v.variant('do', [
  v.strictObject({ do: v.picklist(PROCESS_ACTIONS), replica }),
  v.strictObject({ do: v.picklist(['kill-role', 'restore-role']), replica, role }),
  v.strictObject({ do: v.literal('slow-disk'), replica, ms: slowMs }),
  v.strictObject({
    do: v.literal('cut'),
    sides: v.pipe(v.array(side), v.minLength(2)),
    seconds: v.optional(seconds, PARTITION_SECONDS),
  }),
  v.strictObject({ do: v.literal('mend') }),
]);
const DRILL = v.strictObject({
  drill: v.pipe(v.string(), v.regex(/^[a-z0-9][a-z0-9-]*$/)),
  seconds: v.optional(integerIn(1, DRILL_SECONDS_MAX), DRILL_SECONDS),
});
/** The body of PUT /v1/local/faults. Omitted faults are left unchanged. */
const FAULTS = v.partial(
  v.strictObject({
    /** If true, the replica is isolated from the other replicas. Clients can still reach it. */
    cutOff: v.boolean(),
    /** Cuts the network links to these replicas. The links heal automatically. */
    cut: v.strictObject({ from: v.array(replica), ms: integerIn(1, PARTITION_SECONDS_MAX * 1000) }),
    /** Heals all links cut with `cut` ahead of time. */
    mend: v.literal(true),
    /** The latency added to each log write. */
    slowDiskMs: slowMs,
    kill: role,
    restore: role,
  }),
);

/** These actions may terminate this replica, so the response is sent first. */
const TERMINATING_ACTIONS: ReadonlySet<string> = new Set(['kill', 'restart', 'pause', 'wipe']);

interface LocalRoutesPorts {
  readonly replicaId: number;
  /** Runs kvctl. */
  readonly cluster: LocalCluster;
  /** The connections to the other replicas. */
  readonly mesh: Pick<PeerMesh, 'isIsolated'>;
  readonly linkFaults: LinkFaults;
  readonly slowLog: SlowLog;
  readonly chaos: Chaos;
  /** Whether other machines can reach this replica. */
  readonly isReachable: () => boolean;
}

export class LocalRoutes {
  readonly #drills = new Set<{ kill(): void }>();

  constructor(private readonly ports: LocalRoutesPorts) {}

  /**
   * Returns false if other machines can reach this replica, in which case fault injection is disabled.
   * @throws KvdError KVD_FORBIDDEN for a page that was not served by a replica
   */
  isAvailableFor(response: ServerResponse): boolean {
    if (this.ports.isReachable()) return false;
    if (isThirdPartyRequest(response))
      throw new KvdError('KVD_FORBIDDEN', 'only pages served by a replica may inject faults');
    return true;
  }

  /** GET /v1/local. An empty command asks kvctl for the state of the cluster. */
  async show(): Promise<HttpResponse> {
    return jsonResponse(200, await this.ports.cluster.request({}));
  }

  stop(): void {
    for (const drill of this.#drills) drill.kill();
    this.ports.cluster.close();
  }

  /** Sets the faults that the replica injects into itself, for `kvctl cluster`. */
  async setFaults(call: HttpCall): Promise<HttpResponse> {
    const { mesh, linkFaults, slowLog, chaos } = this.ports;
    const { cutOff, cut, mend, slowDiskMs, kill, restore } = validateBody(FAULTS, await call.json());
    if (cutOff !== undefined) mesh.isIsolated = cutOff;
    if (mend !== undefined) linkFaults.heal();
    if (cut !== undefined) linkFaults.cut(cut.from, cut.ms);
    slowLog.delayMs = slowDiskMs ?? slowLog.delayMs;
    if (kill !== undefined) chaos.kill(kill);
    if (restore !== undefined) chaos.restore(restore);
    return this.showFaults();
  }

  showFaults(): HttpResponse {
    const { mesh, linkFaults, slowLog, chaos } = this.ports;
    return jsonResponse(200, {
      cutOff: mesh.isIsolated,
      cutFrom: linkFaults.ids,
      slowDiskMs: slowLog.delayMs,
      down: chaos.down,
    });
  }

  /** POST /v1/local. */
  async runAction(call: HttpCall): Promise<HttpResponse | void> {
    const { request, response } = call;
    const body = await call.json();
    if (typeof body === 'object' && body !== null && 'drill' in body)
      return this.#runDrill(response, validateBody(DRILL, body));
    const action = validateBody(ACTION, body);
    // kvctl gets the client's credentials for the requests that it makes to the replicas.
    const { authorization } = request.headers;
    const command: Fields = { ...action, ...(authorization !== undefined && { authorization }) };

    if (
      'replica' in action &&
      action.replica === this.ports.replicaId &&
      TERMINATING_ACTIONS.has(action.do)
    ) {
      // The action terminates this replica, so respond first and pass it to kvctl afterward. A failure can then only be
      // logged.
      response.once('close', () => void this.ports.cluster.request(command).catch(() => undefined));
      return { ...OK, headers: { ...OK.headers, Connection: 'close' } };
    }
    await this.ports.cluster.request(command);
    return OK;
  }

  /**
   * Runs a drill and streams JSON lines: {"progress":…} for each message, then {"verdict":…,"report":…}. The drill is
   * killed when the client disconnects.
   */
  #runDrill(response: ServerResponse, { drill: name, seconds }: v.InferOutput<typeof DRILL>): void {
    if (this.#drills.size >= DRILLS_MAX)
      throw new KvdError('KVD_OVERLOADED', 'another drill is running: wait until it has finished');
    const drill = this.ports.cluster.run('drill', 'run', name, '--duration', String(seconds));
    this.#drills.add(drill);
    response.writeHead(200, { ...COMMON_HEADERS, 'Content-Type': 'application/x-ndjson' });
    const sendLine = (line: object): void => void response.write(`${JSON.stringify(line)}\n`);
    let hasVerdict = false;
    let lastMessage = '';
    createInterface(drill.stderr).on('line', (line) => {
      lastMessage = messageIn(line);
      sendLine({ progress: lastMessage });
    });
    createInterface(drill.stdout).on('line', (line) => {
      const report = JSON.parse(line) as Fields;
      hasVerdict = true;
      sendLine({ verdict: report.verdict, report });
    });
    response.once('close', () => drill.kill());
    drill.once('close', () => {
      this.#drills.delete(drill);
      if (!hasVerdict) sendLine({ verdict: 'failed', report: { reason: lastMessage } });
      response.end();
    });
  }
}

/** Extracts the message from a line of kvctl output. Errors are JSON; everything else is plain text. */
function messageIn(line: string): string {
  try {
    const { message } = JSON.parse(line) as Fields;
    return String(message);
  } catch {
    return line;
  }
}
