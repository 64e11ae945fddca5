/**
 * The names of tokens that were revoked, and when. A certificate from before that does not stand for a later token of
 * the same name. Part of the table of rights (rights.ts), which writes and hashes the records.
 */
import { record, TOKENS_MAX, uint } from '@kvd/protocol';

export interface Revocation {
  /** A number made of the slot and the place in its batch, which gives the order. */
  readonly position: number;
  readonly wallMs: number;
}

export const REVOCATION = record<Revocation>('revoked name', {
  position: uint('position'),
  wallMs: uint('time'),
});

export class RevokedNames {
  /** The names in the order in which they were revoked. */
  private readonly names = new Map<string, Revocation>();

  get(name: string): Revocation | undefined {
    return this.names.get(name);
  }

  set(name: string, revocation: Revocation): void {
    this.names.delete(name);
    this.names.set(name, revocation);
  }

  delete(name: string): void {
    this.names.delete(name);
  }

  /** The name to forget when there are too many; undefined: there is room. */
  get surplus(): string | undefined {
    const [oldest] = this.names.keys();
    return this.names.size > TOKENS_MAX ? oldest : undefined;
  }

  /** To be called after the last record was loaded. */
  loaded(): void {
    const names = [...this.names].sort(([, a], [, b]) => a.position - b.position);
    this.names.clear();
    for (const [name, revocation] of names) this.names.set(name, revocation);
  }
}
