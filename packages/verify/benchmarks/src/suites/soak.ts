/**
 * A soak test: checks for memory leaks. One client sends puts and gets (3 to 1) to three local replicas at a fixed
 * rate, and the resident memory of each replica is printed periodically.
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { defineBenchmark, integerOption, numberOption } from '../benchmark.js';
import { withKvd } from '../harness/kvd-cluster.js';
import { median } from '../harness/statistics.js';
import { formatNumber } from '../harness/table.js';

const VALUE_BYTES = 100;
const BURST_INTERVAL_MS = 20;
const REPORT_INTERVAL_MS_MAX = 5 * 60_000;
const REPORTS_MIN = 6;
const SAMPLES_PER_REPORT = 30;

export const benchmark = defineBenchmark({
  options: {
    minutes: numberOption('duration', 60, 0.01),
    rate: numberOption('operations per second', 2_000, 1),
    keys: integerOption('number of keys', 100_000),
  },

  run: ({ minutes, rate, keys }, sandbox) =>
    withKvd(sandbox, async (client, cluster) => {
      const durationMs = minutes * 60_000;
      const reports = Math.max(REPORTS_MIN, Math.ceil(durationMs / REPORT_INTERVAL_MS_MAX));
      const sampleIntervalMs = durationMs / reports / SAMPLES_PER_REPORT;
      const startMs = performance.now();
      const elapsedMs = (): number => performance.now() - startMs;
      let sent = 0;
      let failed = 0;

      const sendUntil = async (untilMs: number): Promise<void> => {
        while (elapsedMs() < untilMs) {
          for (const due = (elapsedMs() / 1000) * rate; sent < due; sent++) {
            const key = `key${Math.floor(Math.random() * keys)}`;
            const operation = sent % 4 === 0 ? client.get(key) : client.put(key, randomBytes(VALUE_BYTES));
            operation.catch(() => failed++);
          }
          await sleep(BURST_INTERVAL_MS);
        }
      };

      for (let report = 0; report < reports; report++) {
        const replicas = cluster.members.map((member) => ({
          member,
          resident: [] as number[],
          anonymous: [] as number[],
        }));
        for (let sample = 1; sample <= SAMPLES_PER_REPORT; sample++) {
          await sendUntil((report * SAMPLES_PER_REPORT + sample) * sampleIntervalMs);
          for (const { member, resident, anonymous } of replicas) {
            resident.push(cluster.memoryMiB(member));
            anonymous.push(cluster.memoryMiB(member, 'RssAnon'));
          }
        }
        const resident = replicas.map((replica) => median(replica.resident)).join(', ');
        const anonymous = replicas.map((replica) => median(replica.anonymous)).join(', ');
        console.log(
          `${formatNumber(elapsedMs() / 60_000)} min: ${resident} MiB resident, ${anonymous} MiB without mapped ` +
            `files; ${formatNumber(sent)} operations, ${failed} failed`,
        );
      }
    }),
});
