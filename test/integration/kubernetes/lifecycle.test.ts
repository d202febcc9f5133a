/**
 * Takes the Helm chart through a cluster's life while an application checks every write. The chart's rendered commands,
 * variables, volumes and probes run as local processes in a simulated Kubernetes (test/support/kubernetes).
 * The nightly run adds more pods, more shards, more rounds, an update while a pod is down, and an insecure configuration that deletes the volumes of surplus pods.
 */
import path from 'node:path';
import { expect, it } from 'vitest';

import { hasTool } from '../../../chaos/processes/process-cluster.js';
import { Cluster } from '../../support/kubernetes/cluster.js';
import type { Pod } from '../../support/kubernetes/pod.js';
import { Release } from '../../support/kubernetes/release.js';
import type { Container, CronJob, Job, Service } from '../../support/kubernetes/resources.js';
import { seedsToPlay } from '../../support/runner/run-length.js';

const ROUNDS = seedsToPlay(1, 3);
const NODES_MAX = seedsToPlay(4, 5);
const SHARDS = seedsToPlay(4, 16);
const MODES = ['secure', 'insecure'].slice(0, seedsToPlay(1, 2));
const RUN_MS_MAX = ROUNDS * 600_000;

const LOAD = path.resolve('test/support/kubernetes/checked-load.mjs');
const COUNTERS = 100;
const APP_PASSWORD = 'the password of the application';

/** The output of `quorate status --json`. */
interface Status {
  readonly clusterId: string;
  readonly nodes: readonly Member[];
  readonly shards: readonly {
    readonly id: number;
    readonly replicas: readonly { readonly node: number }[];
  }[];
  readonly plans: readonly { readonly state: string }[];
}

interface Member {
  readonly id: number;
  readonly state: string;
  readonly alive: boolean;
  readonly replicas: number;
  readonly addresses: { readonly grpc: string };
}

class Scenario {
  readonly cluster = new Cluster('shop');
  private readonly release = new Release(this.cluster, 'cache', 'deploy/helm/quorate');
  private values: object;
  private clusterId = '';
  private load: Pod | undefined;

  constructor(private readonly isSecure: boolean) {
    const user = {
      name: 'app',
      passwordSecret: { name: 'app', key: 'password' },
      rules: '~counter:* +@read +@write +@connection',
    };
    this.values = {
      bootstrap: { shards: SHARDS },
      backup: { enabled: true, existingClaim: 'backups' },
      // Resource limits aren't simulated, and every pod would reserve a ballast file on the same disk.
      settings: { 'memory.max': '256mb', 'internal.ballastBytes': 0 },
      ...(isSecure ? { auth: { users: [user] } } : { insecure: true, persistence: { whenScaled: 'Delete' } }),
    };
  }

  async install(): Promise<void> {
    const secret = { kind: 'Secret', metadata: { name: 'app' }, stringData: { password: APP_PASSWORD } };
    this.cluster.apply(secret);
    this.cluster.createClaim('backups');
    await this.deploy({ nodes: 3 });
    this.clusterId = (await this.status()).clusterId;
    await this.startLoad();
    await this.expectHealthy(3);
  }

  async scaleUp(nodes: number): Promise<void> {
    const before = this.cluster.statefulPods;
    await this.deploy({ nodes });
    await this.expectHealthy(nodes);
    expect(ipsOf(this.cluster.statefulPods), 'scaling restarts no pod').toEqual(
      expect.arrayContaining(ipsOf(before)),
    );
  }

  /** The cluster starts to use new nodes on its own, once its membership has been stable for ten seconds. */
  async untilRebalanced(): Promise<void> {
    const hasData = ({ shards }: Status, { id }: Member): boolean =>
      shards.some((shard) => shard.id !== 0 && shard.replicas.some(({ node }) => node === id));
    await this.untilOutput<Status>(
      'status',
      (status) => isIdle(status) && membersOf(status).every((member) => hasData(status, member)),
      'every node has replicas',
    );
  }

  async rollingUpdate(round: number): Promise<void> {
    const before = await this.status();
    const oldPods = this.cluster.statefulPods;
    const stopped = new Set<Pod>();
    // The test queries /readyz itself, so that a wrong probe in the chart can't make this check pass.
    this.cluster.beforeTermination = async (pod) => {
      stopped.add(pod);
      const others = this.cluster.statefulPods;
      const responses = await Promise.all(others.map((other) => other.responds('/readyz')));
      const serving = others.filter((other, i) => responses[i] === true && !stopped.has(other));
      expect(shardsWithoutQuorum(before, serving), `shards without a quorum once ${pod.name} stops`).toEqual(
        [],
      );
    };
    await this.deploy({ podAnnotations: { round: String(round) } });
    this.cluster.beforeTermination = async () => undefined;
    expect(ipsOf([...stopped])).toEqual(ipsOf(oldPods).reverse());
    for (const pod of oldPods) expect(pod.exitCodes.at(-1), `${pod.name} shuts down gracefully`).toBe(0);
    for (const pod of this.cluster.statefulPods)
      expect(pod.exitCodes, `${pod.name} starts without a restart`).toEqual([]);
    expect(idsOf(await this.expectHealthy(oldPods.length))).toEqual(idsOf(membersOf(before)));
  }

  /** Kubernetes starts an update even if a lower pod is down. With three pods, every shard then needs the last one. */
  async updateWithPodDown(round: number): Promise<void> {
    const [first, , last] = this.cluster.statefulPods as [Pod, Pod, Pod];
    const restartFirst = await first.crash();
    const keepsServing = async (): Promise<void> => {
      await this.cluster.until(
        () => last.log.includes('this node is needed for a quorum'),
        `${last.name} delays its shutdown`,
      );
      await this.untilWritesAreChecked();
      expect(last.exitCodes, `${last.name} runs until ${first.name} is back`).toEqual([]);
      restartFirst();
    };
    await Promise.all([this.deploy({ podLabels: { round: String(round) } }), keepsServing()]);
    expect(last.exitCodes).toEqual([0]);
    await this.expectHealthy(3);
  }

  async loseFirstVolume(): Promise<void> {
    const pods = this.cluster.statefulPods;
    const first = pods[0] as Pod;
    const before = await this.status();
    await this.cluster.loseMachineOf(first);
    await this.cluster.untilRolledOut();
    // Kubernetes may stop the next pod as soon as this one is ready.
    const oldId = nodeOf(before, first).id;
    const { shards } = await this.status();
    const degraded = shards.filter(({ replicas }) => replicas.some(({ node }) => node === oldId));
    expect(degraded, 'the replicas are rebuilt before the pod is ready').toEqual([]);
    const ids = idsOf(await this.expectHealthy(pods.length));
    expect(ids).not.toContain(oldId);
    expect(ids.filter((id) => !idsOf(before.nodes).includes(id))).toHaveLength(1);
  }

  async backUp(round: number): Promise<void> {
    const [cronJob] = this.cluster.list<CronJob>('CronJob') as [CronJob];
    await this.cluster.untilComplete(this.cluster.createJobFrom(cronJob, `backup-${round}`));
    const { spec } = cronJob.spec.jobTemplate.spec.template;
    const [container] = spec.containers as [Container];
    const target = container.args?.[container.args.indexOf('create') + 1] ?? '';
    const containers = [{ ...container, args: ['backup', 'verify', target, '--json'] }];
    const verify = jobOf(`verify-${round}`, { ...spec, containers });
    this.cluster.apply(verify);
    const output = await this.cluster.untilComplete(verify);
    expect(JSON.parse(output.slice(output.indexOf('{')))).toMatchObject({ keys: COUNTERS });
    await this.untilWritesAreChecked();
  }

  async scaleDown(nodes: number): Promise<void> {
    const surplus = this.cluster.statefulPods.slice(nodes);
    await this.deploy({ nodes }, async () => {
      const status = await this.status();
      for (const pod of surplus)
        expect(nodeOf(status, pod), `${pod.name} before it stops`).toMatchObject({
          state: 'drained',
          replicas: 0,
        });
    });
    await this.expectHealthy(nodes);
  }

  private deploy(changes: object, afterPreHooks?: () => Promise<void>): Promise<void> {
    this.values = { ...this.values, ...changes };
    return this.release.deploy(this.values, afterPreHooks);
  }

  /** Connects through the clients' Service, as the chart's notes describe. */
  private async startLoad(): Promise<void> {
    const { cluster } = this;
    const service = cluster.list<Service>('Service').find(({ spec }) => spec.clusterIP !== 'None');
    const ca = cluster
      .list('Secret')
      .map(({ metadata }) => cluster.dataOf('Secret', metadata.name)?.['ca.crt'])
      .find(Boolean);
    const options = {
      endpoints: [`${service?.metadata.name}:7600`],
      ...(this.isSecure && { tls: { ca }, user: 'app', password: APP_PASSWORD }),
    };
    const command = ['node', LOAD, String(COUNTERS), JSON.stringify(options)];
    cluster.apply(jobOf('load', { containers: [{ name: 'load', command }] }));
    await cluster.until(() => {
      this.load = cluster.history.find(({ name }) => name.startsWith('load-'));
      return this.load !== undefined;
    }, 'the load starts');
  }

  /** Waits for a whole round that starts after this call. If the load finds a problem, its Job fails, and so does this. */
  private async untilWritesAreChecked(): Promise<void> {
    const rounds = (): number => this.load?.log.match(/writes checked/g)?.length ?? 0;
    const before = rounds();
    await this.cluster.until(() => rounds() >= before + 2, 'every counter is checked again');
  }

  /** Checks that the original cluster has exactly one node for each pod, and has lost no write. */
  private async expectHealthy(nodes: number): Promise<Member[]> {
    const status = await this.untilOutput<Status>(
      'status',
      (current) =>
        isIdle(current) &&
        membersOf(current).length === nodes &&
        membersOf(current).every(({ state, alive }) => state === 'up' && alive),
      `there are ${nodes} members, and all are up`,
    );
    const pods = this.cluster.statefulPods;
    expect(pods).toHaveLength(nodes);
    expect(status.clusterId).toBe(this.clusterId);
    expect(idsOf(membersOf(status))).toEqual(idsOf(pods.map((pod) => nodeOf(status, pod))));
    await Promise.all([
      this.untilOutput<{ healthy: boolean }>(
        'doctor',
        ({ healthy }) => healthy,
        'quorate doctor finds no problem',
      ),
      this.untilWritesAreChecked(),
    ]);
    return membersOf(status);
  }

  private status(): Promise<Status> {
    return this.untilOutput<Status>('status', () => true, 'the cluster reports its status');
  }

  /** Repeats `kubectl exec POD -- quorate COMMAND --json` until it prints a verdict and meets the condition. */
  private async untilOutput<T>(command: string, condition: (output: T) => boolean, what: string): Promise<T> {
    let last = '';
    const isMet = async (): Promise<boolean> => {
      const { code, out, err } = await (this.cluster.statefulPods[0] as Pod).exec(
        'quorate',
        command,
        '--json',
      );
      last = code === 0 ? out : out + err;
      // The exit code depends on the verdict, which isn't healthy while pods come and go.
      const hasResult = out.includes(command === 'status' ? '"coordinator"' : '"findings"');
      return hasResult && condition(JSON.parse(out) as T);
    };
    await this.cluster.until(isMet, what).catch((error: unknown) => {
      throw new Error(`${String(error)}\n--- quorate ${command}\n${last.replace(/\s+/g, ' ')}`);
    });
    return JSON.parse(last) as T;
  }
}

function jobOf(name: string, spec: Job['spec']['template']['spec']): Job {
  return { kind: 'Job', metadata: { name }, spec: { backoffLimit: 0, template: { spec } } };
}

const isIdle = ({ plans }: Status): boolean =>
  plans.every(({ state }) => state === 'done' || state === 'aborted');
const ipsOf = (pods: readonly Pod[]): string[] => pods.map(({ ip }) => ip);
const idsOf = (nodes: readonly Member[]): number[] => nodes.map(({ id }) => id).sort((a, b) => a - b);
const membersOf = ({ nodes }: Status): Member[] => nodes.filter(({ state }) => state !== 'removed');

function nodeOf(status: Status, pod: Pod): Member {
  const node = membersOf(status).findLast(({ addresses }) => addresses.grpc.startsWith(`${pod.name}.`));
  if (node === undefined) throw new Error(`${pod.name} isn't a member: ${JSON.stringify(status.nodes)}`);
  return node;
}

/** The meta group counts as shard 0. */
function shardsWithoutQuorum(status: Status, serving: readonly Pod[]): number[] {
  const ids = idsOf(serving.map((pod) => nodeOf(status, pod)));
  expect(status.shards).toHaveLength(SHARDS + 1);
  return status.shards
    .filter(({ replicas }) => 2 * replicas.filter(({ node }) => ids.includes(node)).length <= replicas.length)
    .map(({ id }) => id);
}

it.for(MODES)(
  'the %s chart loses no write through scaling, a rolling update, a lost volume and a backup',
  { timeout: RUN_MS_MAX },
  async (mode, context) => {
    if (process.platform !== 'linux') context.skip('only Linux has loopback addresses for all pods');
    if (!hasTool('helm')) context.skip('helm is not installed (kubernetes-helm on conda-forge)');
    const scenario = new Scenario(mode === 'secure');
    context.onTestFinished(() => scenario.cluster.close());
    const step = async (name: string, run: () => Promise<void>): Promise<void> => {
      const startMs = performance.now();
      await run();
      console.log(`${name}: ${((performance.now() - startMs) / 1000).toFixed(1)} s`);
    };

    await step('install', () => scenario.install());
    await step('scale up', () => scenario.scaleUp(NODES_MAX));
    for (let round = 1; round <= ROUNDS; round++) {
      await step('rebalance', () => scenario.untilRebalanced());
      await step('rolling update', () => scenario.rollingUpdate(round));
      await step('lost volume', () => scenario.loseFirstVolume());
      await step('backup', () => scenario.backUp(round));
      await step('scale down', () => scenario.scaleDown(3));
      if (ROUNDS > 1) await step('update with a pod down', () => scenario.updateWithPodDown(round));
      await step('scale up again', () => scenario.scaleUp(NODES_MAX));
    }
  },
);
