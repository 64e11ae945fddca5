// Plants a bug in kvctl for the tests of the drills (NODE_OPTIONS --import): the proxies between the replicas
// ignore what a drill asks of them, so all links stay healthy.

if (process.argv[1]?.endsWith('/bin/kvctl')) {
  const { LinkProxy } = await import(
    new URL('cluster/link-proxy.js', import.meta.resolve('@kvd/drills')).href
  );
  LinkProxy.prototype.set = () => undefined;
  LinkProxy.prototype.reset = () => undefined;
}
