/** A specification counts as checked only while it is the one that has passed. */
import fs from 'node:fs';
import path from 'node:path';
import { test } from 'tap';
import { isChecked, recordChecked, specificationDigest } from '../src/spec/checked-digest.js';

test('a new or changed module or configuration needs the model checks again', async (t) => {
  const directory = t.testdir({ 'Model.tla': 'a', 'Model.cfg': 'a' });
  t.notOk(isChecked(directory), 'nothing has passed yet');
  for (const name of ['Model.tla', 'Model.cfg', 'New.tla']) {
    recordChecked(specificationDigest(directory), directory);
    t.ok(isChecked(directory));
    fs.writeFileSync(path.join(directory, name), 'b');
    t.notOk(isChecked(directory), name);
  }
});
