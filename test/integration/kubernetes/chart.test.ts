/** Lints and renders the Helm chart, and checks what it rejects and what its pods are given. */
import { spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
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
  readonly metadata: { name: string };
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
async function render(
  values: object,
  release = 'quorate',
  namespace = 'shop',
): Promise<(kind: string) => Manifest[]> {
  const { out, err } = await helm(['template', release, CHART, '--namespace', namespace], values);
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
  [{ resources: { limits: { memory: '512m' } } }, 'thousandths of a byte'],
  [{ persistence: { size: 10 } }, 'size'],
  [{ persistence: { size: '10GB' } }, 'size'],
  [{ clusterDomain: `${'d'.repeat(56)}.`.repeat(4) + 'local' }, 'more than 253 characters'],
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

it('gives every release that Helm allows its own valid names', async () => {
  const releases = ['x'.repeat(36), 'x'.repeat(52), 'x'.repeat(53), '1.shop', '1-shop'];
  const names: string[] = [];
  for (const release of releases) {
    const ofKind = await render(ALL_FEATURES, release);
    const namesOf = (...kinds: string[]) => kinds.flatMap(ofKind).map(({ metadata }) => metadata.name);
    for (const name of namesOf('Service', 'Job')) expect(name).toMatch(/^[a-z][a-z0-9-]{0,61}[a-z0-9]$/);
    for (const name of namesOf('StatefulSet', 'CronJob')) expect(name.length).toBeLessThanOrEqual(52);
    names.push(...namesOf('StatefulSet'));
  }
  expect([names[0], new Set(names).size]).toEqual([`${releases[0]}-quorate`, releases.length]);
});

it.each(['512Mi', '1.5Ti', '2e10', 20_000_000_000])('accepts volumes of %s', async (size) => {
  const ofKind = await render({ persistence: { size, recordSize: size } });
  for (const kind of ['StatefulSet', 'PersistentVolumeClaim'])
    expect(JSON.stringify(ofKind(kind))).toContain(JSON.stringify({ storage: size }));
});

it('escapes the dollar signs that Kubernetes would replace in rules and paths', async () => {
  const ofKind = await render({
    bootstrap: { rules: ['$(ZONE):*,evict=lfu'] },
    auth: { users: [{ name: 'a', rules: '~$$:*', passwordSecret: { name: 'a', key: 'b' } }] },
    backup: { enabled: true, s3: { url: 's3://b/$$' } },
  });
  expect(JSON.stringify(ofKind('StatefulSet'))).toContain('"$$(ZONE):*,evict=lfu"');
  expect(JSON.stringify(ofKind('Job'))).toContain('"--rules=~$$$$:*"');
  expect(JSON.stringify(ofKind('CronJob'))).toContain('"s3://b/$$$$"');
});

it("puts a load balancer's IP address in the certificate as an address", async () => {
  const extraDnsNames = ['cache.example.com', '192.0.2.1', '2001:db8::1'];
  const pem = (await render({ tls: { extraDnsNames } }))('Secret').find(({ data }) => 'tls.crt' in data)
    ?.data['tls.crt'];
  const certificate = new X509Certificate(Buffer.from(pem ?? '', 'base64'));
  expect([
    certificate.checkHost('cache.example.com'),
    certificate.checkIP('192.0.2.1'),
    certificate.checkIP('2001:db8::1'),
  ]).toEqual(extraDnsNames);
  const managed = await render({ tls: { extraDnsNames, certManager: { enabled: true } } });
  expect(managed('Certificate').at(-1)?.spec).toMatchObject({ ipAddresses: extraDnsNames.slice(1) });
});

it.each([
  [false, 'IPv4', '0.0.0.0'],
  [true, 'IPv4', '0.0.0.0'],
  [false, 'IPv6', '[::]'],
])(
  'gives a node valid settings and a valid certificate, with the longest names, insecure=%s and %s',
  async (insecure, ipFamily, host) => {
    const values = { insecure, ipFamily, settings: OTHER_CHOICES.settings };
    const ofKind = await render(values, 'r'.repeat(53), '1'.repeat(63));
    expect(ofKind('Service').map(({ spec }) => spec)).toMatchObject([
      { ipFamilies: [ipFamily] },
      { ipFamilies: [ipFamily] },
    ]);
    const directory = temporaryDirectory();
    for (const [name, base64] of ofKind('Secret').flatMap(({ data }) => Object.entries(data)))
      writeFileSync(path.join(directory, name), Buffer.from(base64, 'base64'));
    // Most clusters don't give pods a zone.
    const fields: Record<string, string> = {
      POD_NAME: `${'r'.repeat(44)}-63`,
      HOST_NAME: 'host-1',
      ZONE: '',
    };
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
    for (const port of [7379, 7600, 7650, 7700]) expect(stdout).toContain(`${host}:${port}`);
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
