/**
 * kvd serves an etcd-compatible gRPC API with its own Protocol Buffers codec. This benchmark compares that codec with
 * protobufjs: the CPU time to decode typical requests, to encode typical responses, and to load each codec in a new
 * process. protobufjs reads etcd's own .proto files, which the etcd3 package contains.
 */
import { PutRequest, PutResponse, RangeRequest, RangeResponse, WatchResponse } from '@kvd/etcd/messages';
import { randomBytes } from 'node:crypto';
import { defineBenchmark, integerOption } from '../benchmark.js';
import { describeMachine, formatMachine } from '../harness/machine.js';
import { compareCpuTime } from '../harness/measure.js';
import type { Sandbox } from '../harness/sandbox.js';
import { median } from '../harness/statistics.js';
import { formatNumber, markdownTable } from '../harness/table.js';
import { installThirdParty, requireThirdParty } from '../harness/third-party.js';

interface ProtobufRoot {
  loadSync(file: string, options: { keepCase: boolean }): ProtobufRoot;
  lookupType(name: string): {
    encode(value: unknown): { finish(): Uint8Array };
    decode(bytes: Uint8Array): unknown;
  };
}

/** One row of the report: the same encoding or decoding, done by kvd's codec and by protobufjs (`library`). */
interface Case {
  readonly name: string;
  /** The number of key-value pairs in the message. Larger messages are repeated less often. */
  readonly pairs: number;
  readonly kvd: () => unknown;
  readonly library: () => unknown;
}

export const benchmark = defineBenchmark({
  options: {
    rounds: integerOption('rounds per codec, in alternation; the median is reported', 9),
    calls: integerOption('calls per round', 50_000),
  },

  async run({ rounds, calls }, sandbox) {
    await installThirdParty(sandbox);
    console.log(`${formatMachine(describeMachine(sandbox.root))}\n`);
    const protoFile = requireThirdParty.resolve('etcd3/proto/rpc.proto');
    const { Root } = requireThirdParty('protobufjs') as { Root: new () => ProtobufRoot };
    const rows = casesFor(new Root().loadSync(protoFile, { keepCase: true })).map((each) => {
      const { kvd, library } = compareCpuTime(each, rounds, Math.ceil(calls / each.pairs));
      return [each.name, kvd.toFixed(2), library.toFixed(2), `${(library / kvd).toFixed(2)}x`];
    });
    console.log(markdownTable(['CPU time in µs', 'kvd', 'protobufjs', 'protobufjs / kvd'], rows));
    console.log(
      `\n${markdownTable(['loading', 'CPU time in ms'], await loadTimes(sandbox, protoFile, rounds))}`,
    );
  },
});

function casesFor(root: ProtobufRoot): Case[] {
  const key = Buffer.from('/registry/pods/default/web-0');
  const value = randomBytes(100);
  const header = { cluster_id: 2 ** 50 + 1, member_id: 1, revision: 1_000_000, raft_term: 3 };
  const kv = { key, create_revision: 900_000, mod_revision: 1_000_000, version: 7, value };

  const decoding = (type: string, codec: { decode(bytes: Buffer): unknown }, request: object): Case => {
    const libraryType = root.lookupType(`etcdserverpb.${type}`);
    const bytes = Buffer.from(libraryType.encode(request).finish());
    return {
      name: `decode ${type}`,
      pairs: 1,
      kvd: () => codec.decode(bytes),
      library: () => libraryType.decode(bytes),
    };
  };
  const encoding = <T>(
    type: string,
    codec: { encode(response: T): Buffer },
    response: T,
    pairs = 1,
  ): Case => {
    const libraryType = root.lookupType(`etcdserverpb.${type}`);
    const kvd = (): Buffer => codec.encode(response);
    const library = (): Uint8Array => libraryType.encode(response).finish();
    if (!kvd().equals(library())) throw new Error(`the codecs produce different bytes for ${type}`);
    return { name: `encode ${type}${pairs > 1 ? `, ${pairs} keys` : ''}`, pairs, kvd, library };
  };

  return [
    decoding('PutRequest', PutRequest, { key, value }),
    decoding('RangeRequest', RangeRequest, { key }),
    encoding('PutResponse', PutResponse, { header }),
    encoding('RangeResponse', RangeResponse, { header, kvs: [kv], count: 1 }),
    encoding(
      'RangeResponse',
      RangeResponse,
      { header, kvs: Array.from({ length: 100 }, () => kv), count: 100 },
      100,
    ),
    encoding('WatchResponse', WatchResponse, { header, watch_id: 1, events: [{ kv }] }),
  ];
}

/** Measures the CPU time to import each codec in a new process, as plain modules rather than from a bundle. */
async function loadTimes(sandbox: Sandbox, protoFile: string, rounds: number): Promise<string[][]> {
  const requireOf = (name: string): string => `require(${JSON.stringify(requireThirdParty.resolve(name))})`;
  const candidates = [
    {
      name: 'kvd, with the KV and Watch messages',
      code: `await import(${JSON.stringify(import.meta.resolve('@kvd/etcd/messages'))})`,
    },
    { name: 'protobufjs/minimal, the runtime for generated code', code: requireOf('protobufjs/minimal') },
    {
      name: "protobufjs, with etcd's .proto files",
      code: `${requireOf('protobufjs')}.loadSync(${JSON.stringify(protoFile)})`,
    },
  ].map((candidate) => ({ ...candidate, samplesMs: [] as number[] }));
  for (let round = 0; round < rounds; round++) {
    for (const { code, samplesMs } of candidates) {
      const script = `
        const require = (await import('node:module')).createRequire(process.execPath);
        const before = process.cpuUsage();
        ${code};
        const { user, system } = process.cpuUsage(before);
        console.log(String((user + system) / 1000));`;
      samplesMs.push(
        Number.parseFloat(await sandbox.run(process.execPath, ['--input-type=module', '-e', script])),
      );
    }
  }
  return candidates.map(({ name, samplesMs }) => [name, formatNumber(median(samplesMs))]);
}
