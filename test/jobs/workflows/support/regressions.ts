/** Shrunk programs that have exposed faults. */
import type { Program } from './program.js';

/** `seed` is set if the fault needs a particular timing. */
export const REGRESSIONS: readonly {
  readonly name: string;
  readonly seed?: number;
  readonly program: Program;
}[] = [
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
  {
    name: 'a wait that has yielded to a newer one does not overtake an outcome that was received',
    seed: 1740,
    program: {
      method: 'work',
      body: {
        type: 'pool',
        rounds: 3,
        parts: [
          {
            type: 'defer',
            call: { type: 'signal', name: 'deferred', timeoutMs: 29 },
            parts: [{ type: 'signal', name: 'approve', timeoutMs: 3 }],
          },
        ],
      },
      signals: [],
    },
  },
  {
    name: 'a signal that a loser gives back is received before a later one of another name',
    seed: 542,
    program: {
      method: 'workflow',
      body: {
        type: 'any',
        parts: [
          {
            type: 'race',
            parts: [
              { type: 'signal', name: 'approve', timeoutMs: 8 },
              {
                type: 'step',
                name: 'b',
                takesMs: 0,
                failures: 1,
                error: 'ownClass',
                attempts: 1,
                backoffMs: 0,
              },
            ],
          },
          { type: 'signal', name: 'reject' },
          { type: 'signal', name: 'approve' },
        ],
        isChained: false,
      },
      signals: [],
    },
  },
  {
    name: 'a loser that was passed over behind another is withdrawn with it',
    seed: 2603,
    program: {
      method: 'work',
      body: {
        type: 'pool',
        rounds: 3,
        parts: [
          {
            type: 'race',
            parts: [
              { type: 'signal', name: 'approve', timeoutMs: 13 },
              { type: 'transaction', name: 'a', fails: false },
            ],
          },
        ],
      },
      signals: [{ name: 'approve', atMs: 17 }],
    },
  },
  {
    name: 'a replay that adds a loser early does not take the signal of a newer wait',
    seed: 7834,
    program: {
      method: 'workflow',
      body: {
        type: 'all',
        parts: [
          {
            type: 'race',
            parts: [
              { type: 'signal', name: 'approve' },
              { type: 'signal', name: 'approve', timeoutMs: 5 },
            ],
          },
          { type: 'signal', name: 'approve' },
        ],
        isChained: true,
      },
      signals: [{ name: 'approve', atMs: 2 }],
      cancelAtMs: 59,
    },
  },
  {
    name: 'a signal behind a loser that has timed out is received before a later event',
    seed: 831,
    program: {
      method: 'workflow',
      body: {
        type: 'race',
        parts: [
          { type: 'signal', name: 'approve' },
          {
            type: 'pool',
            rounds: 3,
            parts: [
              {
                type: 'race',
                parts: [
                  { type: 'signal', name: 'approve', timeoutMs: 30 },
                  { type: 'signal', name: 'reject', timeoutMs: 23 },
                ],
              },
            ],
          },
        ],
      },
      signals: [{ name: 'approve', atMs: 56 }],
    },
  },
];
