/**
 * The routes with which the web console injects faults into a development cluster on this machine (LIVE.md). They exist
 * only on replicas run by `kvctl cluster` or `npm start`, and only while no other machine can reach them.
 *
 * POST /v1/local takes an action on any replica, such as {"do":"kill","replica":2}, and passes it to a kvctl process.
 * kvctl signals processes itself. For faults inside a replica (network, disk, Paxos roles), kvctl calls PUT
 * /v1/local/faults on that replica. POST /v1/local with {"drill":NAME} runs a scripted failure test instead.
 */
import type { ServerResponse } from 'node:http';
import { COMMON_HEADERS, type HttpResponse, jsonResponse, OK } from '@kvd/host';
import { forEachLine, KvdError, rejectField } from '@kvd/store-protocol';
import type { Chaos } from '../../../faults/chaos.js';
import type { LinkFaults } from '../../../faults/link-faults.js';
import type { LocalCluster } from '../../../faults/local-cluster.js';
import type { SlowLog } from '../../../faults/slow-log.js';
import type { Fields } from '../../../logging/fields.js';
import type { HttpCall } from '../../call.js';
import { isThirdPartyRequest } from '../../origin-check.js';

/** How long a drill (a scripted failure scenario, `kvctl drill run`) injects its faults by default. */
const DRILL_SECONDS = 10;
/** A drill loads the machine so heavily that two at once would distort each other's results. */
const DRILLS_MAX = 1;

/** Network partitions heal automatically after this time, unless the request specifies another. */
const PARTITION_SECONDS = 30;
export const PARTITION_SECONDS_MAX = 300;

/** The fields of each action. `cut-off` isolates one replica, `cut` partitions the cluster, and `mend` heals that. */
const FIELDS_BY_ACTION = {
  kill: ['replica'],
  restart: ['replica'],
  pause: ['replica'],
  resume: ['replica'],
  'cut-off': ['replica'],
  reconnect: ['replica'],
  wipe: ['replica'],
  'kill-role': ['replica', 'role'],
  'restore-role': ['replica', 'role'],
  'slow-disk': ['replica', 'ms'],
  cut: ['sides', 'seconds'],
  mend: [],
} as const;
type Action = keyof typeof FIELDS_BY_ACTION;
export const ACTIONS = Object.keys(FIELDS_BY_ACTION) as readonly Action[];

/** The other fields are only passed on to kvctl. */
interface ActionRequest {
  readonly do?: Action;
  readonly replica?: number;
  readonly drill?: string;
  readonly seconds?: number;
}

type PaxosRole = Parameters<Chaos['kill']>[0];

interface FaultChanges {
  readonly cutOff?: boolean;
  readonly cut?: { readonly from: readonly number[]; readonly ms: number };
  readonly mend?: boolean;
  readonly slowDiskMs?: number;
  readonly kill?: PaxosRole;
  readonly restore?: PaxosRole;
}

/** These actions may terminate this replica, so the response is sent first. */
const TERMINATING_ACTIONS: ReadonlySet<string> = new Set(['kill', 'restart', 'pause', 'wipe']);

interface LocalRoutesPorts {
  readonly replicaId: number;
  /** Runs kvctl. */
  readonly cluster: LocalCluster;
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
  setFaults({ cutOff, cut, mend, slowDiskMs, kill, restore }: FaultChanges): HttpResponse {
    const { linkFaults, slowLog, chaos } = this.ports;
    if (cutOff !== undefined) linkFaults.isIsolated = cutOff;
    if (mend !== undefined) linkFaults.heal();
    if (cut !== undefined) linkFaults.cut(cut.from, cut.ms);
    slowLog.delayMs = slowDiskMs ?? slowLog.delayMs;
    if (kill !== undefined) chaos.kill(kill);
    if (restore !== undefined) chaos.restore(restore);
    return this.showFaults();
  }

  showFaults(): HttpResponse {
    const { linkFaults, slowLog, chaos } = this.ports;
    return jsonResponse(200, {
      cutOff: linkFaults.isIsolated,
      cutFrom: linkFaults.ids,
      slowDiskMs: slowLog.delayMs,
      down: chaos.down,
    });
  }

  /** POST /v1/local. */
  async runAction({ request, response, body }: HttpCall<ActionRequest>): Promise<HttpResponse | void> {
    if (body.drill !== undefined) {
      const drill = { seconds: DRILL_SECONDS, ...body };
      requireExactly(drill, ['drill', 'seconds']);
      return this.#runDrill(response, body.drill, drill.seconds);
    }
    if (body.do === undefined) rejectField('do', 'is missing');
    const action = body.do === 'cut' ? { seconds: PARTITION_SECONDS, ...body } : body;
    requireExactly(action, ['do', ...FIELDS_BY_ACTION[body.do]]);
    if ((action.seconds ?? 0) > PARTITION_SECONDS_MAX)
      rejectField('seconds', `must be at most ${PARTITION_SECONDS_MAX}`);
    // kvctl gets the client's credentials for the requests that it makes to the replicas.
    const { authorization } = request.headers;
    const command: Fields = { ...action, ...(authorization !== undefined && { authorization }) };

    if (action.replica === this.ports.replicaId && TERMINATING_ACTIONS.has(body.do)) {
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
  #runDrill(response: ServerResponse, name: string, seconds: number): void {
    if (this.#drills.size >= DRILLS_MAX)
      throw new KvdError('KVD_OVERLOADED', 'another drill is running: wait until it has finished');
    const drill = this.ports.cluster.run('drill', 'run', name, '--duration', String(seconds));
    this.#drills.add(drill);
    response.writeHead(200, { ...COMMON_HEADERS, 'Content-Type': 'application/x-ndjson' });
    const sendLine = (line: object): void => void response.write(`${JSON.stringify(line)}\n`);
    let hasVerdict = false;
    let lastMessage = '';
    forEachLine(drill.stderr, (line) => {
      lastMessage = messageIn(line);
      sendLine({ progress: lastMessage });
    });
    forEachLine(drill.stdout, (line) => {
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

function requireExactly(action: ActionRequest, fields: readonly string[]): void {
  const missing = fields.find((name) => !(name in action));
  if (missing !== undefined) rejectField(missing, 'is missing');
  const extra = Object.keys(action).find((name) => !fields.includes(name));
  if (extra !== undefined) rejectField(extra, 'does not apply to this action');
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
