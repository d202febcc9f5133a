/** The parts of the Kubernetes API that the simulated cluster understands. */

export type Labels = Readonly<Record<string, string>>;

export interface Metadata {
  readonly name: string;
  readonly namespace?: string;
  readonly labels?: Labels;
  readonly annotations?: Labels;
}

export interface Resource {
  readonly kind: string;
  readonly metadata: Metadata;
  readonly immutable?: boolean;
}

/** A Secret or a ConfigMap. */
export interface DataResource extends Resource {
  readonly data?: Labels;
  readonly stringData?: Labels;
}

export interface Service extends Resource {
  readonly spec: {
    readonly clusterIP?: string;
    readonly publishNotReadyAddresses?: boolean;
    readonly selector: Labels;
    readonly ports: readonly { readonly port: number; readonly targetPort?: number | string }[];
  };
}

export interface StatefulSet extends Resource {
  readonly spec: {
    readonly replicas: number;
    readonly serviceName: string;
    readonly podManagementPolicy?: string;
    readonly updateStrategy?: {
      readonly type?: string;
      readonly rollingUpdate?: { readonly maxUnavailable?: number; readonly partition?: number };
    };
    readonly persistentVolumeClaimRetentionPolicy?: { readonly whenScaled?: string };
    readonly volumeClaimTemplates?: readonly { readonly metadata: Metadata }[];
    readonly template: PodTemplate;
  };
}

export interface Job extends Resource {
  readonly spec: { readonly backoffLimit?: number; readonly template: PodTemplate };
}

export interface CronJob extends Resource {
  readonly spec: { readonly jobTemplate: Pick<Job, 'spec'> };
}

export interface PodTemplate {
  readonly metadata?: Omit<Metadata, 'name'>;
  readonly spec: {
    readonly subdomain?: string;
    readonly restartPolicy?: 'Always' | 'OnFailure' | 'Never';
    readonly terminationGracePeriodSeconds?: number;
    readonly initContainers?: readonly Container[];
    readonly containers: readonly Container[];
    readonly volumes?: readonly Volume[];
  };
}

export interface Container {
  readonly name: string;
  readonly command?: readonly string[];
  readonly args?: readonly string[];
  readonly env?: readonly Variable[];
  readonly envFrom?: readonly { readonly secretRef?: Reference; readonly configMapRef?: Reference }[];
  readonly ports?: readonly { readonly name?: string; readonly containerPort: number }[];
  readonly volumeMounts?: readonly {
    readonly name: string;
    readonly mountPath: string;
    readonly subPath?: string;
  }[];
  readonly startupProbe?: Probe;
  readonly readinessProbe?: Probe;
  readonly livenessProbe?: Probe;
  readonly lifecycle?: unknown;
}

export interface Reference {
  readonly name: string;
  readonly optional?: boolean;
}

export interface Variable {
  readonly name: string;
  readonly value?: string;
  readonly valueFrom?: {
    readonly fieldRef?: { readonly fieldPath: string };
    readonly secretKeyRef?: Reference & { readonly key: string };
    readonly configMapKeyRef?: Reference & { readonly key: string };
  };
}

export interface Probe {
  readonly httpGet?: { readonly path: string; readonly port: number | string; readonly scheme?: string };
  readonly initialDelaySeconds?: number;
  readonly periodSeconds?: number;
  readonly timeoutSeconds?: number;
  readonly failureThreshold?: number;
  readonly terminationGracePeriodSeconds?: number;
}

export interface Projection extends Reference {
  readonly items?: readonly { readonly key: string; readonly path: string }[];
}

export interface Volume {
  readonly name: string;
  readonly emptyDir?: unknown;
  readonly persistentVolumeClaim?: { readonly claimName: string };
  readonly secret?: Omit<Projection, 'name'> & { readonly secretName: string };
  readonly configMap?: Projection;
  readonly projected?: {
    readonly sources: readonly { readonly secret?: Projection; readonly configMap?: Projection }[];
  };
}

/** Fails the test if the chart relies on something that would otherwise be ignored. */
export function unsupported(feature: string): never {
  throw new Error(`the simulated cluster doesn't support ${feature}; add it to test/support/kubernetes`);
}
