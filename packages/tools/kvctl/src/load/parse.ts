/**
 * Calls the parser of the given format on a whole file, for `kvctl load`. Nested formats add their values to a
 * SettingsFlattener, which turns each path into a key such as `db/port`. The larger parsers are loaded only when they
 * are needed.
 */
import { TextError } from '@kvd/protocol';
import type { Encoding } from '../io/bytes.js';
import type { LoadItem } from './entry.js';
import { readEnv } from './env.js';
import type { LoadFormat } from './formats.js';
import { readIni } from './ini.js';
import { readJson } from './json.js';
import { readConsulText, readEtcdText } from './listings.js';
import { readProperties } from './properties.js';
import { SettingsFlattener } from './settings.js';

export interface LoadSource {
  /** With line endings normalized to LF. */
  readonly text: string;
  /** With the file's original line endings, which are significant inside a quoted value. */
  readonly rawText: string;
  readonly encoding: Encoding;
  /** True when --format was not given. */
  readonly isAutoDetected: boolean;
}

/** Converts a TextError to a fatal problem: the whole file cannot be read, and --from-line cannot skip the error. */
export function problemOf(error: unknown): LoadItem {
  if (!(error instanceof TextError)) throw error;
  return { line: error.line ?? 1, problem: error.why, isFatal: true };
}

/** Returns the file's entries, notes for the user, and problems. Here, `auto` means any of the JSON-based formats. */
export async function parseAs(format: LoadFormat, source: LoadSource): Promise<LoadItem[]> {
  return parse(format, source).catch((error: unknown) => [problemOf(error)]);
}

async function parse(
  format: LoadFormat,
  { text, rawText, encoding, isAutoDetected }: LoadSource,
): Promise<LoadItem[]> {
  const settings = new SettingsFlattener(encoding, text.length);
  switch (format) {
    case 'auto':
    case 'jsonl':
    case 'json':
    case 'etcd':
    case 'consul':
      return readJson(text, format, encoding);
    case 'env':
      return readEnv(rawText, encoding);
    case 'csv':
    case 'tsv': {
      // Spreadsheets use any separator under either extension, so only --format restricts the candidates.
      const separators = isAutoDetected ? undefined : format === 'tsv' ? ['\t'] : [',', ';', '|'];
      const { readTable } = await import('./csv.js');
      return withoutStackTraces(() => readTable(rawText, encoding, separators));
    }
    case 'yaml': {
      const { readYaml } = await import('./yaml.js');
      withoutStackTraces(() => readYaml(text, settings));
      break;
    }
    case 'toml':
      (await import('./toml.js')).readToml(rawText, settings);
      break;
    case 'ini':
      readIni(text, settings);
      break;
    case 'properties':
      readProperties(text, settings);
      break;
    case 'etcd-text':
      readEtcdText(text, settings, isAutoDetected);
      break;
    case 'consul-text':
      readConsulText(text, settings, isAutoDetected);
      break;
  }
  return settings.items;
}

/**
 * The CSV parser creates an Error for every short row, and the YAML parser for every mistake. Their stack traces would
 * take most of the time and memory.
 */
function withoutStackTraces<T>(run: () => T): T {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 0;
  try {
    return run();
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}
