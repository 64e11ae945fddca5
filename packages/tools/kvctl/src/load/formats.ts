/** The formats that `kvctl load` reads, and their file extensions. */
import { basename } from 'node:path';

/** `etcd` and `consul` are the JSON exports of those stores; the `-text` formats are their plain text output. */
export const FORMATS = [
  'auto',
  'jsonl',
  'json',
  'csv',
  'tsv',
  'env',
  'yaml',
  'toml',
  'ini',
  'properties',
  'etcd',
  'consul',
  'etcd-text',
  'consul-text',
] as const;
export type LoadFormat = (typeof FORMATS)[number];

const EXTENSIONS = new Map<string, LoadFormat>([
  ['json', 'json'],
  ['jsonl', 'json'],
  ['ndjson', 'json'],
  ['csv', 'csv'],
  ['tsv', 'tsv'],
  ['env', 'env'],
  ['yaml', 'yaml'],
  ['yml', 'yaml'],
  ['toml', 'toml'],
  ['ini', 'ini'],
  ['properties', 'properties'],
]);

/** Suffixes of templates and copies, which follow the real extension, as in `app.yaml.example`. */
const COPY_SUFFIX = /\.(example|sample|dist|template|bak|orig)$/;

/** The format that a file name implies. `json` covers all JSON-based formats. */
export function formatOfName(file: string): LoadFormat | undefined {
  const name = basename(file).toLowerCase().replace(COPY_SUFFIX, '');
  const dot = name.lastIndexOf('.');
  const format = dot < 0 ? undefined : EXTENSIONS.get(name.slice(dot + 1));
  return format ?? (name.startsWith('.env.') ? 'env' : undefined);
}
