/** Runs the real `helm` on the Quorate chart. */
import { spawn, spawnSync } from 'node:child_process';
import path from 'node:path';

import { Running, type Finished } from '../../../chaos/processes/process-cluster.js';

export const CHART = path.resolve('deploy/helm/quorate');
export const HELM_MISSING = 'helm is not installed (conda-forge: kubernetes-helm)';

/** Values that turn on every optional resource. */
export const ALL_FEATURES = {
  tls: { certManager: { enabled: true } },
  auth: {
    users: [
      {
        name: 'shop',
        roles: ['reader'],
        rules: '~cart:* +set',
        passwordSecret: { name: 'shop', key: 'password' },
      },
    ],
  },
  monitoring: {
    serviceMonitor: { enabled: true, labels: { release: 'prometheus' } },
    prometheusRule: { enabled: true },
  },
  backup: { enabled: true, existingClaim: 'backups', keySecret: 'backup-key' },
};

/** Values that take the other branch of each template. */
export const OTHER_CHOICES = {
  image: { repository: 'example.com/quorate', tag: '1', pullSecrets: ['registry'] },
  nodes: 5,
  tls: { existingSecret: 'own-tls' },
  auth: { existingSecret: 'own-auth' },
  settings: { logLevel: 'debug', 'memory.max': 1_073_741_824, 'log.sync': false },
  persistence: { storageClass: 'fast', whenScaled: 'Delete' },
  spread: { hosts: 'preferred', zones: 'required' },
  service: { type: 'LoadBalancer', annotations: { 'example.com/internal': 'true' } },
  backup: {
    enabled: true,
    serviceAccountName: 'default',
    s3: {
      url: 's3://backups/shop',
      region: 'eu-west-1',
      endpoint: 'https://s3.example.com',
      credentialsSecret: 's3',
    },
  },
  podSecurityContext: { runAsUser: null, runAsGroup: null, fsGroup: null },
  nodeSelector: { disk: 'ssd' },
  tolerations: [{ key: 'dedicated', operator: 'Exists' }],
  priorityClassName: 'system-cluster-critical',
  podLabels: { team: 'shop' },
  podAnnotations: { 'example.com/owner': 'shop' },
};

export const INSECURE = {
  insecure: true,
  monitoring: ALL_FEATURES.monitoring,
  backup: ALL_FEATURES.backup,
};

export function hasHelm(): boolean {
  return spawnSync('helm', ['version']).error === undefined;
}

/** `values` take the place of a values file. */
export function helm(args: readonly string[], values?: object, env: object = {}): Promise<Finished> {
  const child = spawn('helm', values === undefined ? args : [...args, '--values', '-'], {
    env: { ...process.env, ...env },
  });
  child.stdin.end(values === undefined ? undefined : JSON.stringify(values));
  return new Running(child).ended;
}
