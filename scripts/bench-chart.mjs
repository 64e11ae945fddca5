// Draws docs/images/benchmarks.svg from the JSON report of `npm run bench:peers`: kvd's result as a multiple of its
// peer's, on a logarithmic axis, so that wins and losses of the same factor are equally long.
//
//   node scripts/bench-chart.mjs result.json
import { readFileSync, writeFileSync } from 'node:fs';

/** Each bar: its label, the start of its table's title, its column, and the system that kvd is compared with. */
const BARS = [
  ['linearizable gets, 64 in flight', 'Linearizable gets', '64', 'etcd'],
  ['puts, 1,024 in flight', 'Puts per second', '1,024', 'etcd'],
  ['puts, 64 in flight', 'Puts per second', '64', 'etcd'],
  ['one put at a time, warm', 'Sequential puts per second, Node', 'warm', 'etcd'],
  ['one put at a time, new cluster', 'Sequential puts per second, Node', 'cold', 'etcd'],
  ['one put at a time, warm, C client', 'Sequential puts per second, C', 'warm', 'etcd'],
  ['HTTP puts, C client', 'Requests per second', 'put', 'etcd'],
  ['HTTP gets, C client', 'Requests per second', 'get', 'etcd'],
  ['jobs, 1 in flight', 'Jobs', '1', 'redis'],
  ['jobs, 64 in flight', 'Jobs', '64', 'redis'],
  ['jobs, 1,024 in flight', 'Jobs', '1,024', 'redis'],
];
const PEER_NAMES = { etcd: 'etcd', redis: 'BullMQ' };
const WIDTH = 760;
const TOP = 48;
const ROW_HEIGHT = 28;
/** Where the ratio 1 is, and how far a doubling moves from there. */
const EQUAL_X = 440;
const DOUBLING_WIDTH = 42;

/** A ratio within the noise that BENCHMARKS.md states is gray. */
function colorOf(ratio) {
  if (ratio > 1.5) return '#1a7f5a';
  return ratio < 0.7 ? '#c2571a' : '#8c959f';
}

const { tables } = JSON.parse(readFileSync(process.argv[2], 'utf8'));

const rows = BARS.map(([label, title, columnName, peer], index) => {
  const table = tables.find((each) => each.title.startsWith(title));
  const ratio = table?.columns.find(({ name }) => name === columnName)?.ratios[peer]?.value;
  if (ratio === undefined) throw new Error(`the report has no result for '${label}'`);
  const y = TOP + index * ROW_HEIGHT;
  const endX = Math.round(EQUAL_X + Math.log2(ratio) * DOUBLING_WIDTH);
  const color = colorOf(ratio);
  return [
    `<text x="16" y="${y + 14}">${label}</text>`,
    `<rect x="${Math.min(endX, EQUAL_X)}" y="${y}" width="${Math.abs(endX - EQUAL_X)}" height="18" fill="${color}"/>`,
    `<text x="${Math.max(endX, EQUAL_X) + 8}" y="${y + 14}">${Number(ratio.toPrecision(2))} × ${PEER_NAMES[peer]}</text>`,
  ].join('');
});

const height = TOP + BARS.length * ROW_HEIGHT + 8;
const svg = [
  `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 ${WIDTH} ${height}" width="${WIDTH}" font-family="sans-serif" font-size="14" fill="#1f2328">`,
  "<title>kvd's throughput as a multiple of etcd's and BullMQ's</title>",
  `<rect width="${WIDTH}" height="${height}" rx="6" fill="#fff"/>`,
  '<text x="16" y="26" font-weight="bold">Throughput (log scale; gray is level)</text>',
  `<text x="${EQUAL_X - 8}" y="26" text-anchor="end">kvd is slower</text>`,
  `<text x="${EQUAL_X + 8}" y="26">kvd is faster</text>`,
  ...rows,
  `<path d="M${EQUAL_X} 12V${height - 8}" stroke="#1f2328"/>`,
  '</svg>',
];
writeFileSync(new URL('../docs/images/benchmarks.svg', import.meta.url), `${svg.join('\n')}\n`);
