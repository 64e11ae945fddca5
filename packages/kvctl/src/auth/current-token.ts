/**
 * The token that kvctl authenticates with, from --token-file or KVCTL_TOKEN. It is never taken as an argument, which
 * every user of the machine could read in the process list.
 */
import { readFileSync } from 'node:fs';
import { fsErrorReason, usage } from '../errors.js';

let currentToken = process.env.KVCTL_TOKEN?.trim() ?? '';

/** @throws CliError usage: the file cannot be read, or is empty */
export function loadTokenFrom(file: string): void {
  let text: string;
  try {
    text = readFileSync(file, 'utf8').trim();
  } catch (error) {
    throw usage(`--token-file: ${file}: ${fsErrorReason(error)}`);
  }
  if (!/^\S+$/.test(text)) throw usage(`--token-file: ${file} does not contain a token`);
  currentToken = text;
}

/** Returns the token, or an empty string if there is none. */
export function getToken(): string {
  return currentToken;
}
