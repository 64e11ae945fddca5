/**
 * The token that kvctl authenticates with, from --token-file or KVCTL_TOKEN. It is never taken as an argument, which
 * every user of the machine could read in the process list.
 */
import { decodeText } from '@kvd/store-protocol';
import { readFileSync, statSync } from 'node:fs';
import { fsErrorReason, usage } from '../errors.js';

const environmentToken = process.env.KVCTL_TOKEN?.trim() ?? '';
let currentSource = (): string => environmentToken;
let isRereadable = false;
let isInsecure = false;

/**
 * The file is read again whenever the token is needed, so that a long-running command follows a rotation.
 * @throws CliError usage: the file cannot be read, or is empty
 */
export function loadTokenFrom(file: string): void {
  let token = readToken(file);
  isRereadable = statSync(file, { throwIfNoEntry: false })?.isFile() === true;
  currentSource = () => {
    try {
      // A pipe can be read only once.
      if (statSync(file).isFile()) token = readToken(file);
    } catch {
      // The file is missing or empty while it is being replaced, and the last token may still be valid.
    }
    return token;
  };
}

/** Returns the token, or an empty string if there is none. */
export function getToken(): string {
  return currentSource();
}

/** Returns a function like getToken() that keeps its file, even if a later command of the shell names another one. */
export function tokenSource(): () => string {
  return currentSource;
}

/** Records --insecure for the current command. */
export function setInsecure(insecure: boolean): void {
  isInsecure = insecure;
}

/** True if credentials may go to other machines without TLS. */
export function allowsPlaintextCredentials(): boolean {
  return isInsecure;
}

/** True if the token comes from a file that a rotation can replace. */
export function mayTokenChange(): boolean {
  return isRereadable;
}

function readToken(file: string): string {
  let text: string;
  try {
    text = decodeText(readFileSync(file)).trim();
  } catch (error) {
    throw usage(`--token-file: ${file}: ${fsErrorReason(error)}`);
  }
  if (!/^\S+$/.test(text)) throw usage(`--token-file: ${file} does not contain a token`);
  return text;
}
