/** Shrunk programs that have exposed faults. */
import type { Program } from './program.js';

export const REGRESSIONS: readonly { readonly name: string; readonly program: Program }[] = [
  {
    name: 'a signal that the loser of a race gives back is received before a later one',
    program: {
      method: 'workflow',
      body: {
        type: 'all',
        parts: [
          {
            type: 'race',
            parts: [
              { type: 'signal', name: 'reject' },
              { type: 'signal', name: 'approve' },
            ],
          },
          { type: 'signal', name: 'approve' },
        ],
      },
      signals: [
        { name: 'reject', atMs: 1 },
        { name: 'approve', atMs: 1 },
        { name: 'approve', atMs: 1 },
      ],
    },
  },
];
