/** The program that verifies a directory's log alone (verifier.ts). */
import { checkLog, verifierMain } from './verifier.js';

await verifierMain(checkLog);
