/** The explorer runs up to three interventions on small programs (docs/internals/WORKFLOWS.md, "The explorer"). */
import { DEEP_SCOPES, testScopes } from './support/explorer/scopes.js';

testScopes(DEEP_SCOPES);
