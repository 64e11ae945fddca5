/** Cancellation, retries and children keep the four rules in a small scope (docs/internals/WORKFLOWS.md, "The explorer"). */
import { SMALL_SCOPES, testScopes } from './support/explorer/scopes.js';

testScopes(SMALL_SCOPES);
