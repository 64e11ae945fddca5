// Runs the bundle of a test file under the name of its source, from which tap derives the names of fixture directories.
// Usage: node test-main.mjs FILE BUNDLE
import path from 'node:path';
import { pathToFileURL } from 'node:url';

const [node, , file, bundle] = process.argv;
process.argv = [node, path.resolve(file)];
await import(pathToFileURL(bundle).href);
