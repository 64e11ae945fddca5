/** `kvctl completion`: TAB completes commands, options and keys in real shells, for a kvctl that is not on the PATH. */
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import t from 'tap';
import { kvctlBin, root, startCluster } from '../support/cluster.js';
import { HAS_TERMINAL, onTerminal } from '../support/terminal.js';

/** How each shell starts without the user's settings, and what it needs before it can read a script. */
const SHELLS = {
  bash: { words: ['bash', '--norc', '--noprofile', '-i'], before: "PS1='> '" },
  zsh: { words: ['zsh', '-f', '-i'], before: "PS1='> '; autoload -Uz compinit; compinit -D" },
  fish: { words: ['fish', '--no-config', '-i'], before: "function fish_prompt; echo -n '> '; end" },
} as const;

const cluster = await startCluster({ replicas: 1 });
t.teardown(() => cluster.close());
const kv = await cluster.connect();
await kv.put('folder/one', 'this is one');
await kv.put('two words', 'these are two');
await kv.close();

for (const [name, { words, before }] of Object.entries(SHELLS)) {
  const isThere = spawnSync(name, ['--version']).error === undefined;
  const skip = isThere && HAS_TERMINAL ? false : `there is no ${name} here, or no terminal`;
  t.test(`tab completion works in ${name}`, { skip }, async (t) => {
    const env = {
      KVCTL_ENDPOINTS: cluster.address(1),
      TERM: 'xterm',
      HOME: t.testdir({}),
      PATH: process.env.PATH ?? '',
    };
    const shell = onTerminal(t, words, env);
    const bin = path.relative(root, kvctlBin);
    shell.type(
      `${before}\ncd '${root}'\n${bin} completion ${name} > "$HOME/script"\nsource "$HOME/script"\necho rea''dy\n`,
    );
    t.ok(await shell.waitForOutput(/\bready\b/));
    const cases: readonly (readonly [typed: string, said: RegExp])[] = [
      [`${bin} vers\t\n`, /\d+\.\d+\.\d+/],
      [`${bin} get fold\ton\t\n`, /this is one/],
      [`${bin} get two\t\n`, /these are two/],
      [`${bin} scan folder/ --keys-on\t\n`, /folder\/one\r?\n/],
    ];
    for (const [typed, said] of cases) {
      shell.type(typed);
      t.ok(await shell.waitForOutput(said), JSON.stringify(typed));
    }
    shell.type('exit\n');
    await shell.ended;
  });
}
