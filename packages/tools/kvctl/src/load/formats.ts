/** The formats that `kvctl load` reads, and their file extensions. */
import { basename } from 'node:path';

/** `auto` is any of the JSON formats. `etcd` and `consul` are the JSON exports of those stores. */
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
] as const;
export type LoadFormat = (typeof FORMATS)[number];

const EXTENSIONS = new Map<string, LoadFormat>([
  ['csv', 'csv'],
  ['tsv', 'tsv'],
  ['env', 'env'],
  ['json', 'auto'],
  ['jsonl', 'auto'],
  ['yaml', 'yaml'],
  ['yml', 'yaml'],
  ['toml', 'toml'],
  ['ini', 'ini'],
  ['properties', 'properties'],
]);

/** Suffixes of templates and copies, which follow the real extension, as in `app.yaml.example`. */
const COPY_SUFFIX = /\.(example|sample|dist|template|bak|orig)$/;

/** The format that a file name implies. */
export function formatOfName(file: string): LoadFormat {
  const name = basename(file).toLowerCase().replace(COPY_SUFFIX, '');
  const dot = name.lastIndexOf('.');
  const format = dot < 0 ? undefined : EXTENSIONS.get(name.slice(dot + 1));
  return format ?? (name.startsWith('.env.') ? 'env' : 'auto');
}
