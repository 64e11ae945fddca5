/** Preloaded into a replica with `node --import`. On SIGUSR2, it prints the bytes that are still in use. */
import { liveBytes } from './live-bytes.js';

process.on('SIGUSR2', () => console.log(`live bytes of ${process.pid}: ${liveBytes()}`));
