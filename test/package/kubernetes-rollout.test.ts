/**
 * Runs docs/deploy/kubernetes-rollout.sh against a model of a StatefulSet with a PodDisruptionBudget. A stand-in for
 * kubectl forwards each command to the model.
 */
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { text } from 'node:stream/consumers';
import { promisify } from 'node:util';
import { type Test, test } from 'tap';
import { root } from '../support/cluster.js';

const KUBECTL = `#!/bin/sh
output=$(curl --silent --noproxy '*' --data-raw "$*" "$MODEL_URL")
case $output in Error*) echo "$output" >&2; exit 1 ;; esac
echo "$output"
`;

const manifest = readFileSync(path.join(root, 'docs/deploy/kubernetes.yaml'), 'utf8');

interface Pod {
  readonly name: string;
  revision: 'old' | 'new';
  isReady: boolean;
}

class StatefulSet {
  readonly pods: Pod[] = [0, 1, 2].map((ordinal) => ({
    name: `kvd-${ordinal}`,
    revision: 'old',
    isReady: true,
  }));
  readonly evicted: string[] = [];
  hasBudget = true;
  unhealthyPodEvictionPolicy = /^ {2}unhealthyPodEvictionPolicy: (\w+)/m.exec(manifest)?.[1] ?? '';
  mayEvict = true;
  /** The controller has not seen the new template when the script first asks. */
  #isObserved = false;

  kubectl(command: string): string {
    const [, words = ''] = /^--namespace shop (.*)/.exec(command) ?? [];
    if (words.startsWith('get poddisruptionbudget kvd'))
      return this.hasBudget ? this.unhealthyPodEvictionPolicy : 'Error from server (NotFound)';
    if (words.startsWith('get statefulset kvd')) return this.#status(words);
    const [, revision] = /^get pods .*controller-revision-hash!=(\w+)/.exec(words) ?? [];
    if (revision !== undefined)
      return this.pods.flatMap((pod) => (pod.revision === revision ? [] : [pod.name])).join(' ');
    const pod = this.pods.find(({ name }) => words.includes(`/namespaces/shop/pods/${name}/eviction`));
    return pod === undefined ? `Error: unexpected command ${command}` : this.#evict(pod);
  }

  #status(words: string): string {
    const revision = this.#isObserved ? 'new' : 'old';
    const fields: Readonly<Record<string, string | number>> = {
      namespace: 'shop',
      replicas: this.pods.length,
      generation: 2,
      observedGeneration: this.#isObserved ? 2 : 1,
      updateRevision: revision,
      // Kubernetes omits counts that are zero.
      updatedReplicas: this.pods.filter((pod) => pod.revision === revision).length || '',
      readyReplicas: this.pods.filter((pod) => pod.isReady).length || '',
    };
    this.#isObserved = true;
    // A new pod becomes ready after it was reported as not ready.
    for (const pod of this.pods) pod.isReady ||= pod.revision === 'new';
    return words
      .replace(/.*jsonpath=/, '')
      .replace(/\{\.\w+\.(\w+)\}/g, (_, name: string) => String(fields[name]));
  }

  #evict(pod: Pod): string {
    if (!this.mayEvict) return 'Error from server (Forbidden)';
    const isExempt = !pod.isReady && this.unhealthyPodEvictionPolicy === 'AlwaysAllow';
    if (this.hasBudget && !isExempt && this.pods.some((other) => other !== pod && !other.isReady))
      return 'Error from server (TooManyRequests)';
    this.evicted.push(pod.name);
    pod.revision = 'new';
    pod.isReady = false;
    return '{}';
  }
}

async function rollOut(t: Test, set: StatefulSet): Promise<string> {
  const server = createServer((request, response) => {
    void text(request).then((command) => response.end(set.kubectl(command)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.teardown(() => void server.close());
  const directory = t.testdir({ kubectl: KUBECTL, sleep: '#!/bin/sh\n' });
  for (const name of ['kubectl', 'sleep']) chmodSync(path.join(directory, name), 0o755);
  const env = {
    PATH: `${directory}${path.delimiter}${process.env.PATH}`,
    MODEL_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
  };
  const script = path.join(root, 'docs/deploy/kubernetes-rollout.sh');
  return (await promisify(execFile)('sh', [script, '--namespace', 'shop'], { env, timeout: 60_000 })).stdout;
}

test('the manifest leaves the replacement of pods to evictions, and allows one at a time', async (t) => {
  t.match(manifest, /^ {2}updateStrategy: \{ type: OnDelete\b/m);
  t.match(manifest, 'kind: PodDisruptionBudget\nmetadata:\n  name: kvd\nspec:\n  maxUnavailable: 1\n');
});

test('a pod that is not ready is replaced first, and the script ends when all are ready', async (t) => {
  const set = new StatefulSet();
  for (const pod of set.pods) pod.isReady = pod.name !== 'kvd-1';
  t.match(await rollOut(t, set), /3 of 3 pods are up to date, and 3 are ready\n$/);
  t.same(set.evicted, ['kvd-1', 'kvd-0', 'kvd-2']);
});

test('pods that all crash are replaced', async (t) => {
  const set = new StatefulSet();
  for (const pod of set.pods) pod.isReady = false;
  t.match(await rollOut(t, set), /3 of 3 pods are up to date, and 3 are ready\n$/);
});

test('a budget that protects crashing pods ends the script with advice', async (t) => {
  const set = new StatefulSet();
  set.unhealthyPodEvictionPolicy = '';
  for (const pod of set.pods) pod.isReady = false;
  await t.rejects(rollOut(t, set), /unhealthyPodEvictionPolicy to AlwaysAllow/);
  t.same(set.evicted, []);
});

test('the script does not trust a status that describes the previous template', async (t) => {
  const set = new StatefulSet();
  await rollOut(t, set);
  t.equal(set.evicted.length, 3);
});

test('without the budget, no pod is evicted', async (t) => {
  const set = new StatefulSet();
  set.hasBudget = false;
  await t.rejects(rollOut(t, set), /NotFound/);
  t.same(set.evicted, []);
});

test('an error other than the budget ends the script', async (t) => {
  const set = new StatefulSet();
  set.mayEvict = false;
  await t.rejects(rollOut(t, set), /cannot evict kvd-0: .*Forbidden/);
});
