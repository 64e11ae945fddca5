/** Expands ~ in paths from flags, variables and files, where no shell has done it. */
import { existsSync } from 'node:fs';
import { homedir } from 'node:os';
import path from 'node:path';

/**
 * Replaces a leading `~` by the home directory.
 *
 * Versions up to 0.1 created a directory named ~ instead. If it exists, it holds the data and is still used.
 */
export function expandHome(text: string): string {
  if (text !== '~' && !text.startsWith('~/')) return text;
  // Container and service users may have no home directory, so it is looked up only when needed.
  return existsSync(text) ? text : path.join(homedir(), text.slice(1));
}
