/**
 * Installs, scales, rolls back and uninstalls the Helm chart with a real `helm` and a real Kubernetes control plane, in
 * a namespace that enforces the restricted Pod Security Standard. No container runs. The tests share one release.
 */
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest';

import { until, type Finished } from '../../../chaos/processes/process-cluster.js';
import {
  CONTROL_PLANE_MISSING,
  ControlPlane,
  hasControlPlane,
} from '../../support/kubernetes/control-plane.js';
import {
  ALL_FEATURES,
  CHART,
  hasHelm,
  helm,
  HELM_MISSING,
  INSECURE,
  OTHER_CHOICES,
} from '../../support/kubernetes/helm.js';

const CORE = '/api/v1/namespaces/shop';
const STATEFUL_SET = '/apis/apps/v1/namespaces/shop/statefulsets/quorate';
const BUDGET = '/apis/policy/v1/namespaces/shop/poddisruptionbudgets/quorate';
const ZONE = 'topology.kubernetes.io/zone';
const CUSTOM_KINDS = {
  Issuer: 'cert-manager.io',
  Certificate: 'cert-manager.io',
  ServiceMonitor: 'monitoring.coreos.com',
  PrometheusRule: 'monitoring.coreos.com',
};

interface Item {
  readonly metadata: { name: string; uid: string; generation: number; labels: Record<string, string> };
  readonly data?: Record<string, string>;
  readonly spec: {
    replicas?: number;
    containers?: { image: string; args: string[]; env: { name: string; value?: string }[] }[];
  };
  readonly status: {
    phase?: string;
    disruptionsAllowed?: number;
    observedGeneration?: number;
    updateRevision?: string;
  };
}

const missing = !hasHelm() ? HELM_MISSING : !hasControlPlane() ? CONTROL_PLANE_MISSING : null;
let plane: ControlPlane | undefined;
let api: ControlPlane;

const run = (args: readonly string[], values?: object): Promise<Finished> =>
  helm([...args, '--namespace', 'shop'], values, api.env);
const upgrade = (values: object) => run(['upgrade', 'quorate', CHART], values);
const get = (url: string) => api.call<Item>('GET', url);

/** Kubernetes reports unknown fields and Pod Security violations in templates as warnings, so there must be none. */
async function succeeds(command: Promise<Finished>): Promise<string> {
  const { code, out, err } = await command;
  expect({ code, err }).toEqual({ code: 0, err: '' });
  return out;
}

async function list(kind: string, component?: string, release = 'quorate'): Promise<Item[]> {
  const labels = `app.kubernetes.io/instance=${release}${component ? `,app.kubernetes.io/component=${component}` : ''}`;
  return (await api.call<{ items: Item[] }>('GET', `${CORE}/${kind}?labelSelector=${labels}`)).items;
}

async function untilPods(count: number, component = 'node', release = 'quorate'): Promise<Item[]> {
  await expect.poll(() => list('pods', component, release)).toHaveLength(count);
  return list('pods', component, release);
}

const setStatus = (pod: Item, status: object) =>
  api.call('PATCH', `${CORE}/pods/${pod.metadata.name}/status`, { status });

/** Waits for a hook's pod and reports that it succeeded. Returns what it saw while Helm was waiting for the hook. */
async function finishHook(
  component: string,
): Promise<{ replicas: number | undefined; hostsKept: number | undefined; hostsAsked: number | undefined }> {
  let pod: Item | undefined;
  await until(async () => {
    pod = (await list('pods', component)).find(({ status }) => status.phase === 'Pending');
    return pod !== undefined;
  }, `the ${component} hook has a pod`);
  const { args = [], env = [] } = pod?.spec.containers?.[0] ?? {};
  const { replicas } = (await get(STATEFUL_SET)).spec;
  await setStatus(pod as Item, { phase: 'Succeeded' });
  return {
    replicas,
    hostsKept: args[args.indexOf('--all-except') + 1]?.split(',').length,
    hostsAsked: env.find(({ name }) => name === 'QUORATE_ENDPOINTS')?.value?.split(',').length,
  };
}

/** Identifies the pod template that the controller is rolling out. */
async function podRevision(): Promise<string | undefined> {
  await until(async () => {
    const { metadata, status } = await get(STATEFUL_SET);
    return status.observedGeneration === metadata.generation;
  }, 'the controller has seen the StatefulSet');
  return (await get(STATEFUL_SET)).status.updateRevision;
}

const secrets = async () => (await list('secrets')).map(({ metadata, data }) => [metadata.name, data]);

beforeAll(async () => {
  if (missing !== null) return;
  api = plane = new ControlPlane();
  await api.start();
  const labels = {
    'pod-security.kubernetes.io/enforce': 'restricted',
    'pod-security.kubernetes.io/warn': 'restricted',
  };
  await api.call('POST', '/api/v1/namespaces', { metadata: { name: 'shop', labels } });
  await api.call('POST', '/api/v1/nodes', { metadata: { name: 'host', labels: { [ZONE]: 'west-1' } } });
  // These stand in for the operators' definitions, and accept any fields.
  const schema = { openAPIV3Schema: { type: 'object', 'x-kubernetes-preserve-unknown-fields': true } };
  for (const [kind, group] of Object.entries(CUSTOM_KINDS)) {
    const plural = `${kind.toLowerCase()}s`;
    const versions = [{ name: 'v1', served: true, storage: true, schema }];
    await api.call('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', {
      metadata: { name: `${plural}.${group}` },
      spec: { group, scope: 'Namespaced', names: { kind, plural }, versions },
    });
  }
  await until(
    async () => (await api.send('GET', `${CORE}/serviceaccounts/default`)).status === 200,
    'the controllers are running',
  );
});
beforeEach(({ skip }) => {
  if (missing !== null) skip(missing);
});
afterAll(() => plane?.close());

it('installs with the default values, and Kubernetes admits its pods', async () => {
  expect(await succeeds(run(['install', 'quorate', CHART]))).toContain(
    'rediss://quorate.shop.svc.cluster.local:7379',
  );
  await untilPods(3);
  await untilPods(1, 'init');
  expect(await list('persistentvolumeclaims', 'node')).toHaveLength(3);
  expect(await list('persistentvolumeclaims')).toHaveLength(4);
});

it('scales up without a drain, a restart or new Secrets', async () => {
  const before = [await podRevision(), await secrets()];
  const [, removal] = await Promise.all([succeeds(upgrade({ nodes: 5 })), finishHook('remove')]);
  expect(removal).toEqual({ replicas: 5, hostsKept: 5, hostsAsked: 5 });
  await untilPods(5);
  expect([await podRevision(), await secrets()]).toEqual(before);
});

it("passes a host's zone to its pod, and allows only one eviction at a time", async () => {
  await api.call('POST', `${CORE}/pods/quorate-0/binding`, {
    metadata: { name: 'quorate-0' },
    target: { kind: 'Node', name: 'host' },
  });
  expect((await get(`${CORE}/pods/quorate-0`)).metadata.labels[ZONE]).toBe('west-1');

  for (const pod of await list('pods', 'node'))
    await setStatus(pod, { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] });
  await expect.poll(async () => (await get(BUDGET)).status.disruptionsAllowed).toBe(1);
  const evict = async (name: string) =>
    (
      await api.send('POST', `${CORE}/pods/${name}/eviction`, {
        apiVersion: 'policy/v1',
        kind: 'Eviction',
        metadata: { name },
      })
    ).status;
  expect([await evict('quorate-1'), await evict('quorate-2')]).toEqual([201, 429]);
});

it.each([
  [{ nodes: 3, scaleDownHooks: false }, 'lowering nodes without draining them can lose data'],
  [{ nodes: 5, insecure: true }, "insecure can't be changed"],
  [{ nodes: 5, clusterDomain: 'other.local' }, "clusterDomain can't be changed"],
  [{ nodes: 5, tls: { extraDnsNames: ['cache.example.com'] } }, 'was generated for other DNS names'],
])('rejects an upgrade to %j', async (values, message) => {
  expect(await upgrade(values)).toMatchObject({ code: 1, err: expect.stringContaining(message) as string });
});

it.each([
  ['an upgrade', 4, 5, () => upgrade({ nodes: 4 })],
  // A rollback's hooks were rendered with its target revision.
  ['a rollback', 3, 3, () => run(['rollback', 'quorate', '1'])],
])(
  'drains before %s lowers the number of pods, and removes the nodes afterward',
  async (_, nodes, hostsAsked, command) => {
    const hooks = async () => [await finishHook('drain'), await finishHook('remove')];
    const [, seen] = await Promise.all([succeeds(command()), hooks()]);
    expect(seen).toEqual([
      { replicas: nodes + 1, hostsKept: nodes, hostsAsked },
      { replicas: nodes, hostsKept: nodes, hostsAsked: nodes },
    ]);
    await untilPods(nodes);
  },
);

it('keeps the volumes and the generated Secrets for a later installation', async () => {
  const kept = async () => [
    await secrets(),
    (await list('persistentvolumeclaims')).map(({ metadata }) => metadata.uid),
  ];
  const before = await kept();
  await succeeds(run(['uninstall', 'quorate']));
  await succeeds(run(['install', 'quorate', CHART]));
  expect(await kept()).toEqual(before);
});

it.each([
  ['all-features', ALL_FEATURES, 3],
  ['other-choices', OTHER_CHOICES, 5],
  ['insecure', INSECURE, 3],
  [`1.${'x'.repeat(51)}`, { ...ALL_FEATURES, persistence: { size: 2e10, recordSize: '1.5e9' } }, 3],
])('installs with the values %s', async (release, values, nodes) => {
  await succeeds(run(['install', release, CHART], values));
  await untilPods(nodes, 'node', release);
  await untilPods(1, 'init', release);
});

it("fails to install with an IP family that Kubernetes doesn't have", async () => {
  const { code, err } = await run(['install', 'six', CHART], { ipFamily: 'IPv6' });
  expect([code, err]).toEqual([1, expect.stringContaining('not configured on this cluster')]);
});

it('gives a deleted pod the new template while an update is stalled because no pod is ready', async () => {
  const pods = () => list('pods', 'node', 'stalled');
  const images = async () => (await pods()).map(({ spec }) => spec.containers?.[0]?.image).join();
  // A release changes the chart's default repository.
  const values = (tag: string) => ({
    insecure: true,
    scaleDownHooks: false,
    image: { repository: 'quorate', tag },
  });
  await succeeds(run(['install', 'stalled', CHART], values('wrong')));
  await untilPods(3, 'node', 'stalled');
  await succeeds(run(['upgrade', 'stalled', CHART], values('right')));
  await expect.poll(images).toBe('quorate:wrong,quorate:wrong,quorate:right');
  // A pod without a host is deleted immediately.
  await api.call('DELETE', `${CORE}/pods/stalled-quorate-0`);
  await expect.poll(images).toBe('quorate:right,quorate:wrong,quorate:right');
});

it('would notice a pod that violates the restricted standard', async () => {
  const { err } = await run(['install', 'root', CHART], {
    ...OTHER_CHOICES,
    podSecurityContext: { runAsUser: 0 },
  });
  expect(err).toContain('would violate PodSecurity');
});
