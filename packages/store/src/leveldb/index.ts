/** The door to LevelDB: all that the rest of the store may use of this folder. */
export { liveTables, liveWriteAheadFiles } from './level-manifest.js';
export { LevelStore, type LevelStoreOptions } from './level-store.js';
export { mustCheckState, stateWasChecked } from './parted-versions.js';
export { checkTables } from './table-check.js';
