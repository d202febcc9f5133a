/**
 * Turns a container's specification into a local command. The entry point and default environment come from the
 * Dockerfile. Apart from the program's location, the only change is that mount paths become local directories.
 */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { PROGRAM } from '../../../chaos/processes/process-cluster.js';
import { IMAGE } from '../dockerfile.js';
import { unsupported, type Container, type Projection, type Variable, type Volume } from './resources.js';

/** The cluster's objects that a pod can refer to. */
export interface Storage {
  /** Returns the decoded entries, or undefined if the object doesn't exist. */
  dataOf(kind: 'Secret' | 'ConfigMap', name: string): Readonly<Record<string, string>> | undefined;
  claimDirectory(name: string): string;
}

export interface PodContext {
  readonly storage: Storage;
  /** The values for `fieldRef`, keyed by field path. */
  readonly fields: Readonly<Record<string, string>>;
  /** Each volume's local directory. */
  readonly volumes: ReadonlyMap<string, string>;
}

export function commandOf(
  container: Container,
  pod: PodContext,
): { words: string[]; environment: Record<string, string> } {
  if (container.lifecycle !== undefined) unsupported('container lifecycle hooks');
  const variables = variablesOf(container, pod);
  const words = [
    ...(container.command ?? IMAGE.entryPoint),
    ...(container.args ?? (container.command === undefined ? IMAGE.command : [])),
  ].map((word) => toLocalPaths(expand(word, variables), container, pod));
  if (words[0] === 'quorate') words.splice(0, 1, 'node', PROGRAM);
  return {
    words: words.map((word) => (word.endsWith('dist/bin/quorate.js') ? PROGRAM : word)),
    environment: Object.fromEntries(
      [...Object.entries(IMAGE.environment), ...variables].map(([name, value]) => [
        name,
        toLocalPaths(value, container, pod),
      ]),
    ),
  };
}

function variablesOf({ env = [], envFrom = [] }: Container, pod: PodContext): Map<string, string> {
  const variables = new Map<string, string>();
  for (const source of envFrom) {
    const entries = entriesOf({ secret: source.secretRef, configMap: source.configMapRef }, pod.storage);
    for (const [name, value] of entries) variables.set(name, value);
  }
  for (const { name, value = '', valueFrom } of env) {
    const found = valueFrom === undefined ? expand(value, variables) : valueOf(valueFrom, pod);
    if (found !== undefined) variables.set(name, found);
  }
  return variables;
}

function valueOf(source: NonNullable<Variable['valueFrom']>, pod: PodContext): string | undefined {
  const { fieldRef, secretKeyRef, configMapKeyRef } = source;
  if (fieldRef !== undefined) {
    // Kubernetes substitutes an empty string for a label or annotation that the pod doesn't have.
    const { fieldPath } = fieldRef;
    return pod.fields[fieldPath] ?? (fieldPath.endsWith("']") ? '' : unsupported(`the field ${fieldPath}`));
  }
  const reference = secretKeyRef ?? configMapKeyRef ?? unsupported(`valueFrom ${JSON.stringify(source)}`);
  const projection = { ...reference, items: [{ key: reference.key, path: '' }] };
  return entriesOf({ [secretKeyRef ? 'secret' : 'configMap']: projection }, pod.storage)[0]?.[1];
}

/** Replaces `$(NAME)`. As in Kubernetes, an unknown name is left unchanged, and `$$` is an escaped `$`. */
function expand(text: string, variables: ReadonlyMap<string, string>): string {
  return text.replace(/\$\$|\$\(([^)]*)\)/g, (whole, name: string) =>
    whole === '$$' ? '$' : (variables.get(name) ?? whole),
  );
}

function toLocalPaths(text: string, { volumeMounts = [] }: Container, { volumes }: PodContext): string {
  const innermostFirst = volumeMounts.toSorted((a, b) => b.mountPath.length - a.mountPath.length);
  return text.replace(/(?<![\w./-])\/[\w./-]+/g, (file) => {
    const mount = innermostFirst.find(({ mountPath }) => `${file}/`.startsWith(`${mountPath}/`));
    if (mount === undefined) return file;
    const directory = volumes.get(mount.name);
    if (directory === undefined) throw new Error(`the pod has no volume named ${mount.name}`);
    return path.join(directory, mount.subPath ?? '', file.slice(mount.mountPath.length));
  });
}

/** Returns the volume's local directory. Volumes that belong to the pod are created in `podDirectory`. */
export function mountVolume(volume: Volume, podDirectory: string, storage: Storage): string {
  const { name, persistentVolumeClaim, emptyDir, secret, configMap, projected } = volume;
  if (persistentVolumeClaim !== undefined) return storage.claimDirectory(persistentVolumeClaim.claimName);
  const directory = path.join(podDirectory, name);
  mkdirSync(directory, { recursive: true });
  if (emptyDir !== undefined) return directory;
  const sources = projected?.sources ?? [
    { secret: secret && { ...secret, name: secret.secretName }, configMap },
  ];
  for (const [file, content] of sources.flatMap((source) => entriesOf(source, storage))) {
    mkdirSync(path.dirname(path.join(directory, file)), { recursive: true });
    writeFileSync(path.join(directory, file), content, { mode: 0o440 });
  }
  return directory;
}

function entriesOf(
  { secret, configMap }: { secret?: Projection | undefined; configMap?: Projection | undefined },
  storage: Storage,
): [string, string][] {
  const { name, items, optional } = secret ?? configMap ?? unsupported('this type of volume');
  const kind = secret === undefined ? 'ConfigMap' : 'Secret';
  const missing = (what: string): [] => {
    if (optional === true) return [];
    throw new Error(`the pod can't start because ${what} doesn't exist`);
  };
  const data = storage.dataOf(kind, name);
  if (data === undefined) return missing(`${kind} ${name}`);
  if (items === undefined) return Object.entries(data);
  return items.flatMap(({ key, path: file }): [string, string][] =>
    data[key] === undefined ? missing(`key ${key} of ${kind} ${name}`) : [[file, data[key]]],
  );
}
