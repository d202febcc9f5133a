/**
 * A simulated Kubernetes namespace whose pods are local processes. It stores applied resources, and acts as the
 * StatefulSet and Job controllers. It doesn't simulate images, scheduling, resource limits or security contexts.
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { isDeepStrictEqual } from 'node:util';

import { until } from '../../../chaos/processes/process-cluster.js';
import type { Storage } from './containers.js';
import { Network } from './network.js';
import { BACK_OFF_MS, Pod } from './pod.js';
import type { CronJob, DataResource, Job, PodTemplate, Resource, Service, StatefulSet } from './resources.js';
import { StatefulSetController } from './stateful-set.js';
import { pace } from '../real-time.mjs';

const RECONCILE_MS = 50;
/** Long enough for a whole rolling update on a busy machine. */
const WAIT_MS_MAX = 240_000;
const LOG_LINES_SHOWN = 8;

export class Cluster implements Storage {
  /** Every pod that was ever created, oldest first. */
  readonly history: Pod[] = [];
  /** Called when a controller is about to stop a pod. The pod gets SIGTERM once the promise resolves. */
  beforeTermination: (pod: Pod) => Promise<void> = async () => undefined;
  private readonly directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-kubernetes-'));
  private readonly network: Network;
  private readonly resources = new Map<string, Resource>();
  private readonly pods = new Set<Pod>();
  private readonly statefulSets = new Map<string, StatefulSetController>();
  private readonly jobs = new Map<string, { pods: Pod[]; isComplete: boolean }>();
  private readonly timer = setInterval(() => this.reconcile(), RECONCILE_MS);
  private readonly errors: unknown[] = [];

  constructor(readonly namespace: string) {
    this.network = new Network(path.join(this.directory, 'network.json'), namespace);
  }

  list<T extends Resource>(kind: string): T[] {
    return [...this.resources.values()].filter((resource) => resource.kind === kind) as T[];
  }

  apply(resource: Resource): void {
    const previous = this.resources.get(keyOf(resource));
    this.resources.set(keyOf(resource), resource);
    const { kind, metadata } = resource;
    if (kind === 'StatefulSet' && !this.statefulSets.has(metadata.name))
      this.statefulSets.set(metadata.name, new StatefulSetController(this));
    if (kind === 'Job' && previous === undefined) this.runJob(resource as Job).catch(this.onError);
    else if (
      kind === 'Job' &&
      !isDeepStrictEqual((previous as Job).spec.template, (resource as Job).spec.template)
    )
      throw new Error(`Job ${metadata.name} can't be updated, because its template is immutable`);
    this.publish();
  }

  async delete(resource: Resource): Promise<void> {
    if (!this.resources.delete(keyOf(resource))) return;
    this.publish();
    if (resource.kind !== 'Job') return;
    await Promise.all(this.jobs.get(resource.metadata.name)?.pods.map((pod) => pod.terminate()) ?? []);
  }

  /** The current pods of all StatefulSets, in order. */
  get statefulPods(): Pod[] {
    return [...this.statefulSets.values()].flatMap((controller) => controller.pods);
  }

  /** Like `kubectl rollout status`. */
  async untilRolledOut(): Promise<void> {
    await this.until(
      () =>
        this.list<StatefulSet>('StatefulSet').every((set) =>
          this.statefulSets.get(set.metadata.name)?.isRolledOut(set),
        ),
      'all pods are updated and ready',
    );
  }

  /** Resolves to the output of the Job's successful pod. */
  async untilComplete({ metadata: { name } }: Resource): Promise<string> {
    await this.until(() => this.jobs.get(name)?.isComplete === true, `Job ${name} is complete`);
    return this.jobs.get(name)?.pods.at(-1)?.log ?? '';
  }

  /** Like `kubectl create job --from cronjob/NAME`. */
  createJobFrom({ spec }: CronJob, name: string): Job {
    const job = { kind: 'Job', metadata: { name }, spec: spec.jobTemplate.spec };
    this.apply(job);
    return job;
  }

  /** Kills a StatefulSet's pod and deletes its claims, as if its machine had been lost along with its disks. */
  async loseMachineOf(pod: Pod): Promise<void> {
    await Promise.all([...this.statefulSets.values()].map((controller) => controller.loseMachineOf(pod)));
  }

  /** Polls a condition. Fails early if a controller has failed, and adds the end of each pod's log to the error. */
  async until(condition: () => boolean | Promise<boolean>, what: string): Promise<void> {
    try {
      await until(
        () => {
          if (this.errors.length > 0) throw this.errors[0];
          return condition();
        },
        what,
        WAIT_MS_MAX,
      );
    } catch (error) {
      const logs = [...this.pods].map(({ name, isReady, log }) => {
        const lines = log.trimEnd().split('\n').slice(-LOG_LINES_SHOWN);
        return `--- ${name}${isReady ? '' : ' (not ready)'}\n${lines.join('\n')}`;
      });
      throw new Error([String(error), ...logs].join('\n'), { cause: error });
    }
  }

  async close(): Promise<void> {
    clearInterval(this.timer);
    this.resources.clear();
    await Promise.all(this.history.map((pod) => pod.kill()));
    rmSync(this.directory, { recursive: true, force: true });
  }

  // ---- for controllers and pods -------------------------------------------------------------------------------------

  readonly onError = (error: unknown): void => void this.errors.push(error);

  createPod(name: string, template: PodTemplate): Pod {
    const { namespace, directory, network, onError } = this;
    const onReadinessChange = (): void => this.publish();
    const pod = new Pod(name, template, {
      namespace,
      directory,
      network,
      onError,
      onReadinessChange,
      storage: this,
    });
    this.history.push(pod);
    this.pods.add(pod);
    this.publish();
    return pod;
  }

  removePod(pod: Pod): void {
    this.pods.delete(pod);
    this.publish();
  }

  dataOf(kind: 'Secret' | 'ConfigMap', name: string): Record<string, string> | undefined {
    const found = this.resources.get(keyOf({ kind, metadata: { name } })) as DataResource | undefined;
    if (found === undefined) return undefined;
    const encoding = kind === 'Secret' ? 'base64' : 'utf8';
    const decoded = Object.entries(found.data ?? {}).map(
      ([key, value]) => [key, Buffer.from(value, encoding).toString()] as const,
    );
    return { ...Object.fromEntries(decoded), ...found.stringData };
  }

  claimDirectory(name: string): string {
    if (!this.resources.has(keyOf(claimNamed(name)))) throw new Error(`the claim ${name} doesn't exist`);
    const directory = path.join(this.directory, 'claims', name);
    // A new ext4 volume isn't empty.
    mkdirSync(path.join(directory, 'lost+found'), { recursive: true });
    return directory;
  }

  createClaim(name: string): void {
    this.apply(claimNamed(name));
  }

  deleteClaim(name: string): void {
    this.resources.delete(keyOf(claimNamed(name)));
    rmSync(path.join(this.directory, 'claims', name), { recursive: true, force: true });
  }

  private publish(): void {
    if (this.resources.size > 0) this.network.publish(this.list<Service>('Service'), [...this.pods]);
  }

  private reconcile(): void {
    if (this.errors.length > 0) return;
    try {
      for (const set of this.list<StatefulSet>('StatefulSet'))
        this.statefulSets.get(set.metadata.name)?.reconcile(set);
    } catch (error) {
      this.onError(error);
    }
  }

  private async runJob(job: Job): Promise<void> {
    const { name } = job.metadata;
    const { backoffLimit = 6, template } = job.spec;
    const state = { pods: [] as Pod[], isComplete: false };
    this.jobs.set(name, state);
    const exists = (): boolean => this.resources.has(keyOf(job)) && this.jobs.get(name) === state;
    // Start after the resources that are applied along with the Job, as a real pod would wait for its volumes.
    await pace(RECONCILE_MS);
    for (let attempt = 0; exists(); attempt++) {
      const pod = this.createPod(`${name}-${attempt}`, template);
      state.pods.push(pod);
      state.isComplete = await pod.runOnce();
      this.removePod(pod);
      if (state.isComplete || !exists()) return;
      if (attempt === backoffLimit) throw new Error(`Job ${name} failed:\n${pod.log}`);
      await pace(BACK_OFF_MS);
    }
  }
}

export function keyOf({ kind, metadata }: Resource): string {
  return `${kind}/${metadata.name}`;
}

function claimNamed(name: string): Resource {
  return { kind: 'PersistentVolumeClaim', metadata: { name } };
}
