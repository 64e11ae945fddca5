import type { ApplyContext } from '@kvd/client';

export interface Counted {
  total: number;
  newer: number;
  of: Record<string, number>;
  wrong: string[];
}

export interface Count {
  readonly by: string;
  readonly n: number;
  readonly isRefused?: boolean;
}

export function initial(): Counted;
export function apply(state: Counted, command: Count, context: ApplyContext): number;
