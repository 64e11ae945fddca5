/**
 * The cleanup script that program.ts runs if kvctl is killed. It terminates the process tree of the program that kvctl
 * was running.
 */
import { ProcessTree } from './process-tree.js';

// `mark` is the random id in the environment of the program's processes. `graceMs` separates SIGTERM from SIGKILL.
const [mark = '', pid = '0', graceMs = '0'] = process.argv.slice(2);
const processTree = new ProcessTree(mark);
processTree.addProcess(Number(pid));
await processTree.terminate(Number(graceMs));
