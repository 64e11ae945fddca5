// Upgrades the SQLite example from its first version to its second in the simulator.
import assert from 'node:assert';
import fs from 'node:fs';
import path from 'node:path';
import { simulate } from 'kvd/log/test';
import { Inventory } from './sqlite.mjs';

function create(changes) {
  const directory = fs.mkdtempSync(path.join(import.meta.dirname, 'simulated-'));
  return Object.assign(new Inventory(directory), changes, { directory });
}

const itemOf = (random) => ({ sku: `s${Math.floor(random() * 3)}`, units: 1 + Math.floor(random() * 5) });

await simulate({
  previous: () => create({ version: 1, migrations: {} }),
  machine: () => create({}),
  command(random) {
    const type = ['receive', 'receive', 'ship', 'setReserve'][Math.floor(random() * 4)];
    return type === 'ship' ? { type, items: [itemOf(random), itemOf(random)] } : { type, ...itemOf(random) };
  },
  state: (inventory) => inventory.stock(),
  invariant: (inventory) =>
    assert(inventory.stock().every(({ units, reserve }) => units >= 0 && reserve >= 0)),
  dispose(inventory) {
    inventory.close();
    fs.rmSync(inventory.directory, { recursive: true });
  },
  seeds: 2,
});
