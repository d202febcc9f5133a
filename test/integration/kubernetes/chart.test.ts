/** Lints and renders the Helm chart, and checks what it rejects and what its pods are given. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { parse, parseAllDocuments, stringify } from 'yaml';

import { hasTool, PROGRAM } from '../../../chaos/processes/process-cluster.js';
import { ALERTS } from '../../../scripts/docs/alerts.js';
import {
  ALL_FEATURES,
  CHART,
  hasHelm,
  helm,
  HELM_MISSING,
  INSECURE,
  OTHER_CHOICES,
} from '../../support/kubernetes/helm.js';

interface Pod {
  readonly spec: {
    readonly shareProcessNamespace?: boolean;
    readonly containers: { env: { name: string; value?: string }[] }[];
    readonly volumes: { secret?: { items: { key: string }[] } }[];
  };
}

interface Manifest {
  readonly kind: string;
  readonly data: Record<string, string>;
  readonly spec: {
    readonly template: Pod;
    readonly jobTemplate: { spec: { template: Pod } };
    readonly groups: { rules: { alert: string; expr: string }[] }[];
  };
}

const isHelmInstalled = hasHelm();
beforeEach(({ skip }) => {
  if (!isHelmInstalled) skip(HELM_MISSING);
});

/** Returns a function that lists the rendered resources of a kind. */
async function render(values: object): Promise<(kind: string) => Manifest[]> {
  const { out, err } = await helm(['template', 'quorate', CHART, '--namespace', 'shop'], values);
  expect(err).toBe('');
  const manifests = parseAllDocuments(out).flatMap((document) => (document.toJS() as Manifest | null) ?? []);
  return (kind) => manifests.filter((manifest) => manifest.kind === kind);
}

function temporaryDirectory(): string {
  const directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-chart-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

it.each(Object.entries({ DEFAULTS: {}, ALL_FEATURES, OTHER_CHOICES, INSECURE }))(
  'passes helm lint with %s',
  async (_, values) => {
    const { code, out } = await helm(['lint', '--strict', CHART], values);
    expect(code, out).toBe(0);
  },
);

it.each([
  [{ replicaCount: 5 }, 'replicaCount'],
  [{ nodes: 0 }, 'nodes'],
  [{ shutdownTimeoutSeconds: 5 }, 'shutdownTimeoutSeconds'],
  [{ nodes: 2 }, 'nodes is 2, but each shard has 3 replicas'],
  [{ tls: { existingSecret: 'a', certManager: { enabled: true } } }, 'choose one source'],
  [{ tls: { certManager: { issuerRef: { name: 'a' } } } }, 'also set tls.certManager.enabled'],
  [{ insecure: true, auth: { existingSecret: 'a' } }, 'lets every client in'],
  [{ insecure: true, service: { type: 'LoadBalancer' } }, 'clients outside Kubernetes'],
  [{ auth: { users: [{ name: 'admin', passwordSecret: { name: 'a', key: 'b' } }] } }, "can't define admin"],
  [{ encryption: { existingSecret: 'a' }, settings: { 'encryption.keyCommand': 'b' } }, 'choose one source'],
  [{ settings: { single: true } }, 'manages the setting single'],
  [{ settings: { 'shutdown.timeoutMs': 1000 } }, 'manages the setting shutdown.timeoutMs'],
  [{ podLabels: { 'app.kubernetes.io/component': 'node' } }, 'remove it from podLabels'],
  [{ resources: { limits: null } }, 'set resources.limits.memory'],
  [{ monitoring: { prometheusRule: { enabled: true } } }, 'also set monitoring.serviceMonitor.enabled'],
  [{ backup: { enabled: true } }, 'exactly one target'],
  [{ backup: { enabled: true, existingClaim: 'a', s3: { url: 's3://b' } } }, 'exactly one target'],
])('rejects %j', async (values, message) => {
  expect(await helm(['template', 'quorate', CHART], values)).toMatchObject({
    code: 1,
    err: expect.stringContaining(message) as string,
  });
});

it('gives the master keys to the nodes, and to no other pod', async () => {
  const { out } = await helm(['template', 'quorate', CHART], {
    encryption: { existingSecret: 'master-keys' },
  });
  const [nodes, ...others] = out.split('\n---\n').filter((text) => /master-keys|name: encryption/.test(text));
  expect(others).toEqual([]);
  expect(nodes).toMatch(
    /StatefulSet.*KEY_FILE, value: (\S+)\/keys .*mountPath: \1,.*secretName: "master-keys"/s,
  );
});

it('gives the nodes an eviction policy only on request', async () => {
  const render = async (evictionPolicy: string): Promise<string> =>
    (await helm(['template', 'quorate', CHART], { bootstrap: { evictionPolicy } })).out;
  expect(await render('lfu')).toMatch(/name: QUORATE_EVICTION_POLICY\s+value: "lfu"/);
  expect(await render('')).not.toContain('QUORATE_EVICTION_POLICY');
  const bootstrap = { reads: 'lease', leaderZones: ['k8s:a', 'k8s:b'] };
  const { out } = await helm(['template', 'quorate', CHART], { bootstrap });
  expect(out).toMatch(/name: QUORATE_READS\s+value: "lease"/);
  expect(out).toMatch(/name: QUORATE_LEADER_ZONES\s+value: "k8s:a,k8s:b"/);
});

it('passes the rules of a new cluster to the nodes, and rejects one without options', async () => {
  const withRules = (rules: string[]): ReturnType<typeof helm> =>
    helm(['template', 'quorate', CHART], { bootstrap: { rules } });
  expect((await withRules(['a:*,evict=lfu', 'b:*,ttl=1h'])).out).toMatch(
    /name: QUORATE_RULE\s+value: "a:\*,evict=lfu b:\*,ttl=1h"/,
  );
  expect((await withRules([])).out).not.toContain('QUORATE_RULE');
  expect((await withRules(['a:*'])).err).toMatch(/bootstrap.rules/);
});

it('opens a listener of each kind, and Sentinel without a login only on request', async () => {
  const listenersWith = async (values: object): Promise<string | undefined> => {
    const [nodes] = (await render(values))('StatefulSet');
    return nodes?.spec.template.spec.containers[0]?.env.find(({ name }) => name === 'QUORATE_RESP')?.value;
  };
  const listeners = '0.0.0.0:7379 0.0.0.0:7479,routing=moved 0.0.0.0:7529,routing=sentinel';
  expect(await listenersWith({})).toBe(listeners);
  expect(await listenersWith({ auth: { openSentinel: true } })).toBe(`${listeners},auth=off`);
});

it('rejects a release name that is too long for the names of its resources', async () => {
  expect((await helm(['template', 'x'.repeat(37), CHART])).err).toContain('choose another release name');
});

it.each([false, true])(
  'gives a node valid settings and a valid certificate, with insecure=%s',
  async (insecure) => {
    const ofKind = await render({ insecure, settings: OTHER_CHOICES.settings });
    const directory = temporaryDirectory();
    for (const [name, base64] of ofKind('Secret').flatMap(({ data }) => Object.entries(data)))
      writeFileSync(path.join(directory, name), Buffer.from(base64, 'base64'));
    // Most clusters don't give pods a zone.
    const fields: Record<string, string> = { POD_NAME: 'quorate-7', HOST_NAME: 'host-1', ZONE: '' };
    const variables = ofKind('StatefulSet')[0]?.spec.template.spec.containers[0]?.env ?? [];
    const env = Object.fromEntries(
      variables.map(({ name, value = '' }) => [
        name,
        value
          .replaceAll(/\$\((\w+)\)/g, (text, field: string) => fields[field] ?? text)
          .replace(/^\/etc\/quorate\/\w+|^\/data/, directory),
      ]),
    );
    const { status, stdout, stderr } = spawnSync(process.execPath, [PROGRAM, 'server', '--print-config'], {
      env,
      encoding: 'utf8',
    });
    // A node warns about every variable that isn't a setting.
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
    expect(stdout).toMatch(/zone=k8s:.*host=host-1/);
  },
);

it("mounts the nodes' key only in nodes, and doesn't give backups the admin password", async () => {
  const ofKind = await render(ALL_FEATURES);
  const filesOf = (pod?: Pod) =>
    pod?.spec.volumes.flatMap(({ secret }) => secret?.items.map(({ key }) => key) ?? []);
  expect(ofKind('Job').map(({ spec }) => filesOf(spec.template))).toEqual(
    Array.from({ length: 3 }, () => ['ca.crt', 'admin-password']),
  );
  expect(filesOf(ofKind('CronJob')[0]?.spec.jobTemplate.spec.template)).toEqual([
    'ca.crt',
    'backup-password',
    'backup.key',
  ]);
});

it('never runs quorate as process 1, which ignores signals that it has no handler for', async () => {
  const ofKind = await render({});
  const pods = [...ofKind('StatefulSet'), ...ofKind('Job')].map(({ spec }) => spec.template);
  expect(pods.map(({ spec }) => spec.shareProcessNamespace)).toEqual([true, true, true, true]);
});

it("has every alert, and each one reads only this release's metrics", async ({ skip }) => {
  if (!hasTool('promtool')) skip('promtool is missing (Debian: prometheus)');
  const spec = (await render(ALL_FEATURES))('PrometheusRule')[0]?.spec;
  const file = path.join(temporaryDirectory(), 'rules.yml');
  writeFileSync(file, stringify(spec));
  const { status, stderr } = spawnSync('promtool', ['check', 'rules', file], { encoding: 'utf8' });
  expect(status, stderr).toBe(0);
  const rules = spec?.groups.flatMap((group) => group.rules) ?? [];
  expect(rules.map(({ alert }) => alert)).toEqual(ALERTS.map(({ name }) => name));
  const unscoped = /\b(up|quorate_\w+)\b(?!\{namespace="shop",job="quorate-nodes"[,}])/;
  expect(rules.filter(({ expr }) => unscoped.test(expr))).toEqual([]);
});

it('accepts the values files in the documentation', async () => {
  const examples = [
    ...readFileSync('docs/operations/kubernetes.md', 'utf8').matchAll(/```yaml\n([^]*?)```/g),
  ];
  expect(examples).not.toEqual([]);
  for (const [, values = ''] of examples) await render(parse(values) as object);
});
