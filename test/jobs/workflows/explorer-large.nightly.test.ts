/** The explorer's larger scope (docs/internals/WORKFLOWS.md, "The explorer"). */
import { LARGE_SCOPES, testScopes } from './support/explorer/scopes.js';

testScopes(LARGE_SCOPES);
