/** The formats that `kvctl load` reads. */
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
  'etcd',
  'consul',
  'etcd-text',
  'consul-text',
] as const;
export type LoadFormat = (typeof FORMATS)[number];
