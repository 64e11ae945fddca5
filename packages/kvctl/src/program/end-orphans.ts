/**
 * The program that program.ts runs when kvctl was killed: it ends all processes of the program that
 * kvctl ran.
 */
import { Offspring } from './offspring.js';

const [mark = '', pid = '0', graceMs = '0'] = process.argv.slice(2);
const offspring = new Offspring(mark);
offspring.began(Number(pid));
await offspring.end(Number(graceMs));
