/** The formats that `kvctl load` reads. In a file of its own, because the help needs the names alone. */
export const LOAD_FORMATS = [
  'auto',
  'jsonl',
  'json',
  'csv',
  'tsv',
  'env',
  'yaml',
  'toml',
  'ini',
  'etcd',
  'consul',
  'etcd-text',
  'consul-text',
] as const;
export type LoadFormat = (typeof LOAD_FORMATS)[number];
