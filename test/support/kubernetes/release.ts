/** Installs and upgrades a chart in the simulated cluster as Helm does, using the output of `helm template`. */
import { spawnSync } from 'node:child_process';
import { parseAllDocuments } from 'yaml';

import { keyOf, type Cluster } from './cluster.js';
import type { Resource } from './resources.js';

export class Release {
  private resources: readonly Resource[] = [];

  constructor(
    private readonly cluster: Cluster,
    private readonly name: string,
    private readonly chart: string,
  ) {}

  /**
   * Like `helm upgrade --install`. It doesn't pass `--wait`, so the post-upgrade hooks run while pods are still starting
   * and stopping. It resolves once all pods are ready and all Jobs are complete. `afterPreHooks` runs just before the resources are changed.
   */
  async deploy(values: object, afterPreHooks?: () => Promise<void>): Promise<void> {
    const action = this.resources.length === 0 ? 'install' : 'upgrade';
    const rendered = this.render(values, action);
    const previous = this.resources;
    // `helm template` can't look up generated Secrets and generates them again, so keep the immutable originals.
    this.resources = rendered
      .filter((resource) => annotationOf(resource, 'hook').length === 0)
      .map(
        (resource) =>
          previous.find((old) => old.immutable === true && keyOf(old) === keyOf(resource)) ?? resource,
      );
    await this.runHooks(rendered, `pre-${action}`);
    await afterPreHooks?.();
    for (const resource of this.resources) this.cluster.apply(resource);
    const keys = new Set(this.resources.map(keyOf));
    for (const resource of previous)
      if (!keys.has(keyOf(resource)) && !annotationOf(resource, 'resource-policy').includes('keep'))
        await this.cluster.delete(resource);
    await this.runHooks(rendered, `post-${action}`);
    await this.cluster.untilRolledOut();
    for (const resource of this.resources)
      if (resource.kind === 'Job') await this.cluster.untilComplete(resource);
  }

  private render(values: object, action: 'install' | 'upgrade'): Resource[] {
    const args = ['template', this.name, this.chart, '--namespace', this.cluster.namespace, '--values', '-'];
    if (action === 'upgrade') args.push('--is-upgrade');
    const { status, stdout, stderr } = spawnSync('helm', args, {
      input: JSON.stringify(values),
      encoding: 'utf8',
    });
    if (status !== 0) throw new Error(`helm template failed: ${stderr}`);
    return parseAllDocuments(stdout).flatMap((document) => (document.toJS() as Resource | null) ?? []);
  }

  /** Runs the event's hooks one at a time, ordered by weight and name. */
  private async runHooks(rendered: readonly Resource[], event: string): Promise<void> {
    const weightOf = (hook: Resource): number => Number(annotationOf(hook, 'hook-weight')[0] ?? 0);
    const hooks = rendered
      .filter((resource) => annotationOf(resource, 'hook').includes(event))
      .sort((a, b) => weightOf(a) - weightOf(b) || a.metadata.name.localeCompare(b.metadata.name));
    for (const hook of hooks) {
      if (deletePolicyOf(hook).includes('before-hook-creation')) await this.cluster.delete(hook);
      if (this.cluster.list(hook.kind).map(keyOf).includes(keyOf(hook)))
        throw new Error(`the ${event} hook ${keyOf(hook)} already exists`);
      this.cluster.apply(hook);
      if (hook.kind === 'Job') await this.cluster.untilComplete(hook);
    }
    for (const hook of hooks)
      if (deletePolicyOf(hook).includes('hook-succeeded')) await this.cluster.delete(hook);
  }
}

function annotationOf({ metadata }: Resource, name: string): string[] {
  return metadata.annotations?.[`helm.sh/${name}`]?.split(',').map((word) => word.trim()) ?? [];
}

function deletePolicyOf(hook: Resource): string[] {
  const policy = annotationOf(hook, 'hook-delete-policy');
  return policy.length === 0 ? ['before-hook-creation'] : policy;
}
