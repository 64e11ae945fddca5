import type { MachineFiles } from '../ports.js';

/** The files whose names are the prefix followed by a number, in ascending order. */
export async function numberedFiles(
  files: MachineFiles,
  prefix: string,
): Promise<readonly { readonly name: string; readonly number: number }[]> {
  return (await files.list())
    .filter((name) => name.startsWith(prefix) && /^\d+$/.test(name.slice(prefix.length)))
    .map((name) => ({ name, number: Number(name.slice(prefix.length)) }))
    .sort((a, b) => a.number - b.number);
}
