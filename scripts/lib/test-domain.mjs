// Replaces tap's `async-hook-domain` in the test bundle. That library finds the test to which an uncaught error belongs
// by tracking every promise with async hooks, which slows down all asynchronous code. The tests of a file run one after
// another, so here the error fails the innermost test that is running.
import { executionAsyncResource } from 'node:async_hooks';

/** The domains of the tests that have not ended, in the order in which the tests were declared. */
const domains = [];

function onUncaught(error, origin) {
  // A test that installs its own handler expects the error.
  if (process.listenerCount('uncaughtException') > 1) return;
  const domain = domains.findLast(({ test }) => test?.started) ?? domains[0];
  domain.onerror(error, origin);
}

export class Domain {
  /** tap creates a test's domain in the scope of an async resource that refers to the test. */
  test = executionAsyncResource().test;

  constructor(onerror) {
    this.onerror = onerror;
    if (domains.length === 0) process.on('uncaughtException', onUncaught);
    domains.push(this);
  }

  destroy() {
    if (!domains.includes(this)) return;
    domains.splice(domains.indexOf(this), 1);
    if (domains.length === 0) process.off('uncaughtException', onUncaught);
  }
}
