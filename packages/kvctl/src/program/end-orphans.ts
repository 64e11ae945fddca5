/**
 * The cleanup script that program.ts runs if kvctl is killed. It terminates the process tree of the program that kvctl
 * was running.
 */
import { Offspring } from './offspring.js';

const [mark = '', pid = '0', graceMs = '0'] = process.argv.slice(2);
const offspring = new Offspring(mark);
offspring.began(Number(pid));
await offspring.end(Number(graceMs));
