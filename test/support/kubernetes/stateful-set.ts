/**
 * The StatefulSet controller for `podManagementPolicy: Parallel`. It creates all missing pods and deletes all surplus
 * pods at once. It replaces outdated pods from the highest ordinal down, and waits for each replacement to be ready.
 *
 * It ignores `minReadySeconds` and the health of lower ordinals, because not every Kubernetes version considers them
 * in this mode.
 */
import { isDeepStrictEqual } from 'node:util';

import type { Pod } from './pod.js';
import { unsupported, type PodTemplate, type StatefulSet } from './resources.js';

export interface StatefulSetDeps {
  createPod(name: string, template: PodTemplate): Pod;
  removePod(pod: Pod): void;
  createClaim(name: string): void;
  deleteClaim(name: string): void;
  beforeTermination(pod: Pod): Promise<void>;
  onError(error: unknown): void;
}

interface Member {
  readonly pod: Pod;
  readonly template: PodTemplate;
  readonly claims: readonly string[];
  isDeleted: boolean;
}

export class StatefulSetController {
  /** Keyed by ordinal. */
  private readonly members = new Map<number, Member>();

  constructor(private readonly deps: StatefulSetDeps) {}

  get pods(): Pod[] {
    return [...this.members].sort(([a], [b]) => a - b).map(([, { pod }]) => pod);
  }

  isRolledOut({ spec }: StatefulSet): boolean {
    const isDone = ([ordinal, member]: [number, Member]): boolean =>
      ordinal < spec.replicas && isAvailable(member) && isDeepStrictEqual(member.template, spec.template);
    return this.members.size === spec.replicas && [...this.members].every(isDone);
  }

  reconcile(set: StatefulSet): void {
    const { replicas, template, podManagementPolicy, updateStrategy, persistentVolumeClaimRetentionPolicy } =
      set.spec;
    if (podManagementPolicy !== 'Parallel') unsupported('podManagementPolicy: OrderedReady');
    if (updateStrategy?.type === 'OnDelete' || (updateStrategy?.rollingUpdate?.partition ?? 0) > 0)
      unsupported('manual or partitioned updates');

    for (let ordinal = 0; ordinal < replicas; ordinal++)
      if (!this.members.has(ordinal)) this.create(set, ordinal);
    for (const ordinal of this.members.keys())
      if (ordinal >= replicas)
        this.delete(ordinal, persistentVolumeClaimRetentionPolicy?.whenScaled === 'Delete');

    let unavailableLeft = updateStrategy?.rollingUpdate?.maxUnavailable ?? 1;
    for (let ordinal = replicas - 1; ordinal >= 0 && unavailableLeft > 0; ordinal--) {
      const member = this.members.get(ordinal) as Member;
      if (!isDeepStrictEqual(member.template, template)) this.delete(ordinal, false);
      if (!isAvailable(member)) unavailableLeft--;
    }
  }

  async loseMachineOf(pod: Pod): Promise<void> {
    for (const [ordinal, member] of this.members) {
      if (member.pod !== pod) continue;
      member.isDeleted = true;
      await pod.kill();
      return this.remove(ordinal, member, true);
    }
  }

  private create({ metadata, spec }: StatefulSet, ordinal: number): void {
    const name = `${metadata.name}-${ordinal}`;
    const volumes = (spec.volumeClaimTemplates ?? []).map((claim) => ({
      name: claim.metadata.name,
      persistentVolumeClaim: { claimName: `${claim.metadata.name}-${name}` },
    }));
    const claims = volumes.map(({ persistentVolumeClaim }) => persistentVolumeClaim.claimName);
    for (const claim of claims) this.deps.createClaim(claim);
    const { template } = spec;
    const labels = {
      ...template.metadata?.labels,
      'statefulset.kubernetes.io/pod-name': name,
      'apps.kubernetes.io/pod-index': String(ordinal),
    };
    const pod = this.deps.createPod(name, {
      metadata: { ...template.metadata, labels },
      spec: {
        ...template.spec,
        subdomain: spec.serviceName,
        volumes: [...(template.spec.volumes ?? []), ...volumes],
      },
    });
    this.members.set(ordinal, { pod, template, claims, isDeleted: false });
    pod.runUntilTerminated().catch((error) => this.deps.onError(error));
  }

  private delete(ordinal: number, withClaims: boolean): void {
    const member = this.members.get(ordinal);
    if (member === undefined || member.isDeleted) return;
    member.isDeleted = true;
    this.deps
      .beforeTermination(member.pod)
      .then(() => member.pod.terminate())
      .then(() => this.remove(ordinal, member, withClaims))
      .catch((error) => this.deps.onError(error));
  }

  private remove(ordinal: number, { pod, claims }: Member, withClaims: boolean): void {
    if (withClaims) for (const claim of claims) this.deps.deleteClaim(claim);
    this.members.delete(ordinal);
    this.deps.removePod(pod);
  }
}

function isAvailable({ pod, isDeleted }: Member): boolean {
  return pod.isReady && !isDeleted;
}
