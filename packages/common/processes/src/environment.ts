/** Decides what kvd's child processes inherit from the program that starts them. */

/** An argument in NODE_OPTIONS. Spaces separate arguments, except inside double quotes, where a backslash escapes. */
const ARGUMENT = /(?:"(?:\\.|[^"\\])*"|[^ "])+/g;
/** The options of Node.js that load code before the program. */
const PRELOAD = /^(-r|--require|--import|--(experimental-)?loader)$/;
/** The options that concern only the application: its debugger, its file watcher, and how its code is read. */
const APPLICATION_ONLY =
  /^(--(inspect|debug-port|watch|input-type|conditions|experimental-default-type)|-C$)/;
/** The hooks of Yarn's Plug'n'Play, without which the replica cannot find its dependencies. */
const PLUG_AND_PLAY = /(^|[\\/="])\.pnp\.(c?js|loader\.mjs)"?$/;

/**
 * The environment of a replica that this process starts. It lacks the `KVD_*` variables, which are the application's own
 * settings but which kvd would read as options. It also lacks preloads, such as a monitoring agent that opens a port.
 * KVD_NODE_OPTIONS holds options of Node.js that are meant for the replica.
 */
export function replicaEnvironment(parent: NodeJS.ProcessEnv = process.env): NodeJS.ProcessEnv {
  // Under `node --watch`, WATCH_REPORT_DEPENDENCIES makes a process report its modules on its IPC channel.
  const { NODE_OPTIONS = '', KVD_NODE_OPTIONS = '', WATCH_REPORT_DEPENDENCIES: _, ...others } = parent;
  return {
    ...Object.fromEntries(Object.entries(others).filter(([name]) => !name.startsWith('KVD_'))),
    NODE_OPTIONS: [...splitOptions(NODE_OPTIONS).filter(isInherited), KVD_NODE_OPTIONS].join(' ').trim(),
  };
}

/** The environment of a process that checks a replica's files. Of NODE_OPTIONS, it keeps only Plug'n'Play. */
export function helperEnvironment(): NodeJS.ProcessEnv {
  const hooks = splitOptions(process.env.NODE_OPTIONS ?? '').filter((option) => PLUG_AND_PLAY.test(option));
  return { ...process.env, NODE_OPTIONS: hooks.join(' ') };
}

/** Each option with its value, as it was written. */
function splitOptions(text: string): string[] {
  const options: string[] = [];
  for (const argument of text.match(ARGUMENT) ?? []) {
    const isValue = !/^"?-/.test(argument) && options.length > 0;
    options.push(isValue ? `${options.pop()} ${argument}` : argument);
  }
  return options;
}

function isInherited(option: string): boolean {
  // Node.js accepts underscores in place of dashes.
  const [name = ''] = option.replaceAll('"', '').replaceAll('_', '-').split(/[= ]/, 1);
  return PRELOAD.test(name) ? PLUG_AND_PLAY.test(option) : !APPLICATION_ONLY.test(name);
}
