/** The explorer runs every program of two calls, and some of three and four (docs/internals/WORKFLOWS.md, "The explorer"). */
import { WIDE_SCOPES, testScopes } from './support/explorer/scopes.js';

testScopes(WIDE_SCOPES);
