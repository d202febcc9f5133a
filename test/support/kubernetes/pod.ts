/**
 * Runs one pod as the kubelet does: init containers, restarts, probes, and SIGTERM with a grace period.
 *
 * Two delays are shorter than in Kubernetes: the back-off before a restart, and the time until a probe's first success
 * is noticed. Both give the cluster less time to recover between disruptions, so they make a test stricter.
 */
import { spawn } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import path from 'node:path';

import { Running, type Finished } from '../../../chaos/processes/process-cluster.js';
import { commandOf, mountVolume, type PodContext, type Storage } from './containers.js';
import { httpProbe, type Endpoint, type Network } from './network.js';
import { unsupported, type Container, type Labels, type PodTemplate, type Probe } from './resources.js';
import { pace } from '../real-time.mjs';

export const BACK_OFF_MS = 500;
const FIRST_SUCCESS_POLL_MS = 100;

export interface PodDeps {
  readonly namespace: string;
  readonly directory: string;
  readonly network: Network;
  readonly storage: Storage;
  readonly onReadinessChange: () => void;
  readonly onError: (error: unknown) => void;
}

export class Pod implements Endpoint {
  readonly ip: string;
  isReady = false;
  isTerminating = false;
  /** The exit code of each run of the main container, or null if it was killed. */
  readonly exitCodes: (number | null)[] = [];
  private isRestartDelayed = false;
  private readonly runs: Running[] = [];
  /** Includes the processes of `exec`. */
  private readonly processes: Running[] = [];
  private readonly container: Container;
  private readonly directory: string;
  private readonly context: PodContext;

  constructor(
    readonly name: string,
    private readonly template: PodTemplate,
    private readonly deps: PodDeps,
  ) {
    const { metadata, spec } = template;
    if (spec.containers.length !== 1) unsupported('pods with several containers');
    this.container = spec.containers[0] as Container;
    this.ip = deps.network.allocateIp();
    this.directory = path.join(deps.directory, 'pods', this.ip);
    mkdirSync(this.directory, { recursive: true });
    const fields: Record<string, string> = {
      'metadata.name': name,
      'metadata.namespace': deps.namespace,
      'status.podIP': this.ip,
      'spec.nodeName': `host-of-${name}`,
    };
    for (const group of ['labels', 'annotations'] as const)
      for (const [key, value] of Object.entries(metadata?.[group] ?? {}))
        fields[`metadata.${group}['${key}']`] = value;
    const volumes = (spec.volumes ?? []).map(
      (volume) => [volume.name, mountVolume(volume, this.directory, deps.storage)] as const,
    );
    this.context = { storage: deps.storage, fields, volumes: new Map(volumes) };
  }

  get subdomain(): string | undefined {
    return this.template.spec.subdomain;
  }

  get log(): string {
    return this.runs.map(({ out, err }) => out + err).join('');
  }

  hasLabels(labels: Labels): boolean {
    return Object.entries(labels).every(([key, value]) => this.template.metadata?.labels?.[key] === value);
  }

  portNumber(port: number | string): number | undefined {
    return typeof port === 'number'
      ? port
      : this.container.ports?.find(({ name }) => name === port)?.containerPort;
  }

  /** Runs the containers once, in order. Resolves to whether all of them succeeded. */
  async runOnce(): Promise<boolean> {
    for (const container of [...(this.template.spec.initContainers ?? []), this.container])
      if (this.isTerminating || !(await this.runContainer(container))) return false;
    return true;
  }

  /** Implements `restartPolicy: Always`. */
  async runUntilTerminated(): Promise<void> {
    while (!this.isTerminating) {
      if (!this.isRestartDelayed) await this.runOnce();
      await pace(BACK_OFF_MS);
    }
  }

  /** Starts another process in the container, like `kubectl exec`. */
  exec(...command: string[]): Promise<Finished> {
    return this.spawn({ ...this.container, command, args: [] }).ended;
  }

  /** Like `kubectl exec -c NAME` with an init container. */
  execInInitContainer(name: string, ...command: string[]): Promise<Finished> {
    const container = this.template.spec.initContainers?.find((each) => each.name === name);
    if (container === undefined) throw new Error(`${this.name} has no init container named ${name}`);
    return this.spawn({ ...container, command, args: [] }).ended;
  }

  /** Sends a probe of the test's own choosing, with the port and scheme of the readiness probe. */
  responds(urlPath: string): Promise<boolean> {
    const httpGet = this.container.readinessProbe?.httpGet ?? unsupported('pods without a readiness probe');
    return this.probe({ httpGet: { ...httpGet, path: urlPath }, timeoutSeconds: 60 });
  }

  async terminate(): Promise<void> {
    this.isTerminating = true;
    this.setReady(false);
    await Promise.all(this.processes.map((running) => this.stop(running)));
  }

  /** Kills the container, and doesn't restart it until the returned function is called. */
  async crash(): Promise<() => void> {
    this.isRestartDelayed = true;
    await this.runs.at(-1)?.kill();
    return () => void (this.isRestartDelayed = false);
  }

  /** Simulates the loss of the pod's machine. */
  async kill(): Promise<void> {
    this.isTerminating = true;
    await Promise.all(this.processes.map((running) => running.kill()));
  }

  private spawn(container: Container): Running {
    const { words, environment } = commandOf(container, this.context);
    const [program = '', ...args] = words;
    if (program !== 'node') unsupported(`the program ${program}`);
    const network = this.deps.network.environmentOf(this.ip);
    const env = {
      HOSTNAME: this.name,
      HOME: this.directory,
      ...environment,
      ...network,
      NODE_OPTIONS: `${network['NODE_OPTIONS']} ${environment['NODE_OPTIONS'] ?? ''}`,
    };
    const running = new Running(
      spawn(process.execPath, args, { cwd: this.directory, env, stdio: ['ignore', 'pipe', 'pipe'] }),
    );
    this.processes.push(running);
    return running;
  }

  private async runContainer(container: Container): Promise<boolean> {
    const running = this.spawn(container);
    this.runs.push(running);
    if (container === this.container) this.runProbes(running).catch(this.deps.onError);
    const { code } = await running.ended;
    this.setReady(false);
    if (container === this.container) this.exitCodes.push(code);
    return code === 0;
  }

  private async stop(running: Running, failedProbe?: Probe): Promise<void> {
    const graceSeconds =
      failedProbe?.terminationGracePeriodSeconds ?? this.template.spec.terminationGracePeriodSeconds ?? 30;
    const timer = setTimeout(() => void running.kill('SIGKILL'), 1000 * graceSeconds);
    await running.kill('SIGTERM');
    clearTimeout(timer);
  }

  private async runProbes(running: Running): Promise<void> {
    const { startupProbe, readinessProbe, livenessProbe } = this.container;
    if (startupProbe !== undefined) {
      const { value: hasStarted } = await this.results(startupProbe, running).next();
      if (hasStarted === false) await this.stop(running, startupProbe);
      if (hasStarted !== true) return;
    }
    const watchReadiness = async (): Promise<void> => {
      if (readinessProbe === undefined) return this.setReady(true);
      for await (const isReady of this.results(readinessProbe, running)) this.setReady(isReady);
    };
    const watchLiveness = async (): Promise<void> => {
      if (livenessProbe === undefined) return;
      for await (const isAlive of this.results(livenessProbe, running))
        if (!isAlive) await this.stop(running, livenessProbe);
    };
    await Promise.all([watchReadiness(), watchLiveness()]);
  }

  /** Yields true after each success, and false after each failure that reaches the threshold. */
  private async *results(probe: Probe, running: Running): AsyncGenerator<boolean, void> {
    const { initialDelaySeconds = 0, periodSeconds = 10, failureThreshold = 3 } = probe;
    const isOver = (): boolean => running.isEnded || this.isTerminating;
    let hasSucceeded = false;
    let failures = 0;
    let dueMs = performance.now() + 1000 * initialDelaySeconds;
    while (!isOver()) {
      const isDue = performance.now() >= dueMs;
      if (isDue) dueMs = performance.now() + 1000 * periodSeconds;
      const isSuccess: boolean = (isDue || !hasSucceeded) && (await this.probe(probe));
      if (isOver()) return;
      if (isSuccess) {
        hasSucceeded = true;
        failures = 0;
        yield true;
      } else if (isDue && ++failures >= failureThreshold) yield false;
      await pace(FIRST_SUCCESS_POLL_MS);
    }
  }

  private probe({ httpGet, timeoutSeconds = 1 }: Probe): Promise<boolean> {
    const { scheme = 'HTTP', port, path: urlPath } = httpGet ?? unsupported('probes other than httpGet');
    return httpProbe(`${scheme}://${this.ip}:${this.portNumber(port)}${urlPath}`, 1000 * timeoutSeconds);
  }

  private setReady(isReady: boolean): void {
    if (this.isReady === isReady) return;
    this.isReady = isReady;
    this.deps.onReadinessChange();
  }
}
