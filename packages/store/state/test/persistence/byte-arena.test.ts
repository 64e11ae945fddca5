/** A byte arena preserves the bytes added to it, whatever their sizes, including after it is cleared and refilled. */
import { test } from 'tap';
import { ByteArena } from '../../src/persistence/byte-arena.js';

const SIZES = [0, 1, 141, 70_000, 200_000, 256 * 1024, 300_000, 5, 1_048_576, 141];

test('everything that was added can be read, round after round', async (t) => {
  const arena = new ByteArena();
  for (let round = 0; round < 5; round += 1) {
    const added = SIZES.map((size, i) => {
      const bytes = Buffer.alloc(size, 10 * round + i);
      return { bytes, place: arena.add(bytes) };
    });
    for (const { bytes, place } of added)
      t.ok(arena.view(place, bytes.length).equals(bytes), `${bytes.length} B`);
    t.equal(
      new Set(added.filter(({ bytes }) => bytes.length > 0).map(({ place }) => place)).size,
      SIZES.length - 1,
    );
    arena.clear();
  }
});

test('memory is reused after a clear', async (t) => {
  const arena = new ByteArena();
  // All rounds use one arena, because memory that has not been garbage collected yet would be counted too.
  const record = Buffer.alloc(141);
  const fill = (): void => {
    for (let i = 0; i < 10_000; i += 1) arena.add(record);
  };
  fill();
  const before = process.memoryUsage().arrayBuffers;
  for (let round = 0; round < 20; round += 1) {
    arena.clear();
    fill();
  }
  const grown = process.memoryUsage().arrayBuffers - before;
  t.ok(grown < 1024 * 1024, `${grown} B more after twenty rounds`);
});
