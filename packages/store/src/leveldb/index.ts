/** Entry point of the LevelDB adapter. The rest of the store may use only these exports. */
export { liveTables, liveWriteAheadFiles } from './level-manifest.js';
export { LevelStore, type LevelStoreOptions } from './level-store.js';
export { mustCheckState, stateWasChecked } from './misordered-versions.js';
export { checkTables } from './table-check.js';
