/**
 * kvd has its own MessagePack codec. This benchmark estimates what using @msgpack/msgpack instead would cost per put.
 * It repeats, in one process, all the encoding and decoding that a client and three replicas do for one slot (a log
 * position, which holds a batch of puts): requests, responses, replication messages and log entries. It does so once
 * with kvd's codec and once with the library, on the same bytes. The difference is compared with the CPU time of a put
 * in a real local cluster.
 *
 * The estimate favors the library: the library only converts between bytes and prepared arrays, while kvd's codec also
 * validates every field and builds the typed objects.
 */
import type { Value } from '@kvd/paxos';
import {
  decodeClientFrame,
  decodeLoggedCommand,
  decodeServerFrame,
  encodeCommand,
  encodeRequest,
  encodeResponse,
} from '@kvd/protocol';
import { decodeBatch, encodeBatch, encodeLogEntry } from '@kvd/log-core';
import { decodePeerFrame, encodePeerMessage } from '@kvd/store-service';
import { decode, Decoder, Encoder } from '@msgpack/msgpack';
import { randomBytes } from 'node:crypto';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { measureCpu, withKvd } from '../harness/kvd-cluster.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { closedLoop, compareCpuTime } from '../harness/measure.js';
import type { Sandbox } from '../harness/sandbox.js';
import { formatNumber, markdownTable } from '../harness/table.js';

const REPLICAS = 3;
const FOLLOWERS = REPLICAS - 1;
const KEYS = 10_000;
const VALUE = randomBytes(100);
/** Made-up field values for the messages. Only their encoded sizes matter. */
const BALLOT = { counter: 3, replicaId: 1, incarnation: 'ab'.repeat(16) };
const SLOT = 100_000;
/** Every message between replicas carries a marker: the number of synced writes to the sender's log so far. */
const MARKER = 100_000;
/**
 * The numbers of concurrent puts to measure. The estimate assumes that all concurrent puts share one slot. Above a few
 * dozen puts per slot, the cost per put hardly changes.
 */
const IN_FLIGHT = [1, 1_024];

const encoder = new Encoder();
const decoder = new Decoder();
const ignore = (): void => undefined;
/** kvd's decoders pass each message of a frame to a handler. These handlers discard the messages. */
const CLIENT_FRAME_HANDLER = {
  onHello: ignore,
  onRequest: ignore,
  onInvalidRequest: (_: number, error: Error): never => {
    throw error;
  },
  onWatch: ignore,
  onInvalidWatch: ignore,
  onUnwatch: ignore,
};
const SERVER_FRAME_HANDLER = { onWelcome: ignore, onResponse: ignore, onWatchMessage: ignore };

/** One use of a codec, in both implementations, and how often it occurs for one slot. */
interface Step {
  readonly times: number;
  readonly kvd: () => unknown;
  readonly library: () => unknown;
}

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds per codec, in alternation; the median is reported', 9),
    puts: integerOption('puts per round', 10_000),
    seconds: numberOption('seconds to warm up, and then to measure, a real cluster; 0 skips it', 5, 0),
  },

  async run({ rounds, puts, seconds }, sandbox) {
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const rows: string[][] = [];
    for (const inFlight of IN_FLIGHT) {
      const steps = stepsOfSlot(inFlight);
      const runAll = (codec: 'kvd' | 'library') => (): void => {
        for (const step of steps) {
          const run = step[codec];
          for (let i = 0; i < step.times; i++) run();
        }
      };
      const perSlotUs = compareCpuTime(
        { kvd: runAll('kvd'), library: runAll('library') },
        rounds,
        Math.ceil(puts / inFlight),
      );
      const kvdUs = perSlotUs.kvd / inFlight;
      const libraryUs = perSlotUs.library / inFlight;
      const row = [inFlight, kvdUs, libraryUs].map(formatNumber);
      if (seconds > 0) {
        const totalUs = await cpuUsPerPut(sandbox, inFlight, seconds);
        row.push(formatNumber(totalUs), `${formatNumber((100 * (libraryUs - kvdUs)) / totalUs)} %`);
      }
      rows.push(row);
    }
    console.log('CPU time per put in µs, summed over the client and three replicas\n');
    const header = [
      'in flight',
      "kvd's codec",
      'library, no validation',
      'the whole put',
      'change with the library',
    ];
    console.log(markdownTable(header, rows));
  },
});

/** Measures the whole CPU time of a put in a real cluster, summed over the client and the replicas. */
function cpuUsPerPut(sandbox: Sandbox, inFlight: number, seconds: number): Promise<number> {
  return withKvd(sandbox, async (client, cluster) => {
    const put = (sequence: number): Promise<unknown> => client.put(`key${sequence % KEYS}`, VALUE);
    await closedLoop(inFlight, seconds, put);
    return (await measureCpu(cluster, inFlight, seconds, put)).totalUs;
  });
}

/** Lists every encoding and decoding for a slot with `puts` puts, from the client's requests to its responses. */
function stepsOfSlot(puts: number): Step[] {
  // Every write carries its client session and sequence number, so that a retry is applied only once.
  const origin = { session: 1 << 20, sequence: 70_000, lowestUnanswered: 69_950 };
  const put = { type: 'put', origin, key: Buffer.from('key1234'), value: VALUE } as const;
  const command = encodeCommand(put);
  const request = () => encodeRequest(origin.sequence, { type: 'mutate', timeoutMs: 5_000, command });
  const response = () =>
    encodeResponse(origin.sequence, { type: 'result', result: { type: 'put', revision: SLOT } });
  const commands = Array.from({ length: puts }, () => command);
  const batch = () => encodeBatch({ ballot: BALLOT, clusterMs: 3_600_000, wallMs: 1.7e12, commands });
  const value: Value = { type: 'batch', bytes: batch() };
  const accept = () =>
    encodePeerMessage(MARKER, { type: 'accept', ballot: BALLOT, slot: SLOT, value, chosenThrough: SLOT - 1 });
  const accepted = () => encodePeerMessage(MARKER, { type: 'accepted', ballot: BALLOT, slots: [SLOT] });
  const requests = Buffer.concat(Array.from({ length: puts }, request));
  const responses = Buffer.concat(Array.from({ length: puts }, response));
  return [
    encoding(puts, () => encodeCommand(put)),
    encoding(puts, request),
    {
      times: 1,
      // This also decodes the command inside each request.
      kvd: () => decodeClientFrame(requests, CLIENT_FRAME_HANDLER),
      library: () => [...decoder.decodeMulti(requests)].forEach(() => decoder.decode(command)),
    },
    encoding(1, batch),
    encoding(FOLLOWERS, accept),
    decoding(FOLLOWERS, accept(), (bytes) => decodePeerFrame(bytes, ignore)),
    encoding(REPLICAS, () => encodeLogEntry({ slot: SLOT, ballot: BALLOT, value, chosen: false })),
    encoding(FOLLOWERS, accepted),
    decoding(FOLLOWERS, accepted(), (bytes) => decodePeerFrame(bytes, ignore)),
    decoding(REPLICAS, batch(), decodeBatch),
    decoding(REPLICAS * puts, command, decodeLoggedCommand),
    encoding(puts, response),
    {
      times: 1,
      kvd: () => decodeServerFrame(responses, SERVER_FRAME_HANDLER),
      library: () => [...decoder.decodeMulti(responses)],
    },
  ];
}

/**
 * A step that encodes a message `times` times. The library encodes the plain arrays that it decoded from kvd's bytes.
 * @throws Error if the library produces different bytes
 */
function encoding(times: number, encode: () => Uint8Array): Step {
  const plain = decode(encode());
  if (Buffer.compare(encoder.encode(plain), encode()) !== 0)
    throw new Error('the codecs produce different bytes');
  return { times, kvd: encode, library: () => encoder.encode(plain) };
}

function decoding(times: number, bytes: Uint8Array, decodeWithKvd: (bytes: Uint8Array) => unknown): Step {
  return { times, kvd: () => decodeWithKvd(bytes), library: () => decoder.decode(bytes) };
}
