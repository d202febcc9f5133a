/**
 * A context is a named cluster with its node addresses and TLS files. With a context, commands need no connection
 * options, and they find the cluster as long as any of its nodes is running.
 *
 * Contexts are stored in a per-user file. Whenever a command receives the cluster's node list, it saves the addresses
 * for the next command.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';

import { QuorateError } from '../../foundation/base/errors/index.js';
import type { ControlClient } from '../../foundation/ports/index.js';
import type { Platform, TlsFiles } from './cli-deps.js';
import type { LoginFlags } from './arguments.js';
import { fileErrorOf } from './failures.js';

export interface Context {
  /** The gRPC addresses that the user specified. */
  readonly endpoints: readonly string[];
  /** The gRPC addresses of all nodes, as last reported by the cluster. */
  readonly nodes: readonly string[];
  /** Null if TLS isn't used. The paths are absolute. */
  readonly tls: TlsFiles | null;
  /** The user, and the file that contains the password or token. The secret itself is never stored here. */
  readonly login?: LoginFlags;
}

export interface Contexts {
  /** The name of the context to use by default. Empty if there is none. */
  readonly current: string;
  readonly contexts: Readonly<Record<string, Context>>;
}

const NONE: Contexts = { current: '', contexts: {} };

export function readContexts(file: string): Contexts {
  let text: string;
  try {
    text = readFileSync(file, 'utf8');
  } catch {
    return NONE;
  }
  try {
    return { ...NONE, ...(JSON.parse(text) as Contexts) };
  } catch {
    throw new QuorateError('INVALID_ARGUMENT', `${file} is corrupt`, {
      next: 'fix or delete the file, then add the clusters again with quorate context set',
    });
  }
}

/** Writes the contexts file, which only the current user can read. */
export function writeContexts(platform: Platform, file: string, contexts: Contexts): void {
  const content = `${JSON.stringify(contexts, null, 2)}\n`;
  try {
    platform.makeDirectory(path.dirname(file));
    platform.writeFiles({ file, content, mode: 0o600, temporary: `${file}.${process.pid}` });
  } catch (error) {
    const next =
      'set QUORATE_CONTEXTS to a file that this user can write, or pass --endpoint to each command';
    throw fileErrorOf(error, next) ?? error;
  }
}

/** Throws INVALID_ARGUMENT if there is no context of that name. */
export function contextNamed({ contexts }: Contexts, name: string): Context {
  const found = Object.hasOwn(contexts, name) ? contexts[name] : undefined;
  if (found !== undefined) return found;
  const names = Object.keys(contexts).join(', ') || 'none';
  throw new QuorateError('INVALID_ARGUMENT', `there is no context ${name}; known contexts: ${names}`, {
    next: '`quorate context list` shows all contexts',
  });
}

/**
 * Chooses a command's context: the one that the user named, otherwise the one that contains the given endpoints,
 * otherwise the current one. Returns an empty string if there is none.
 */
export function chooseContext(
  { current, contexts }: Contexts,
  named: string | undefined,
  endpoints: readonly string[] | undefined,
): string {
  if (named !== undefined) return named;
  if (endpoints === undefined) return current;
  const knows = ([, context]: readonly [string, Context]): boolean =>
    endpoints.some((address) => addressesOf(context).includes(address));
  return Object.entries(contexts).find(knows)?.[0] ?? '';
}

export function addressesOf({ endpoints, nodes }: Context): readonly string[] {
  return [...new Set([...endpoints, ...nodes])];
}

/** Wraps the client so that it saves the node addresses from cluster responses in the context. */
export function withNodeTracking(
  platform: Platform,
  client: ControlClient,
  file: string,
  name: string,
): ControlClient {
  return {
    call: (address, method, request, deadlineMs, done) =>
      client.call(address, method, request, deadlineMs, (failure, response) => {
        if (method === 'cluster' && response !== null && 'nodes' in response) {
          const nodes = response.nodes as readonly { state: string; addresses: { grpc: string } }[];
          keepNodes(
            platform,
            file,
            name,
            nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc),
          );
        }
        done(failure, response);
      }),
  };
}

function keepNodes(platform: Platform, file: string, name: string, nodes: readonly string[]): void {
  const known = readContexts(file);
  const context = known.contexts[name];
  if (context === undefined || context.nodes.join() === nodes.join()) return;
  try {
    writeContexts(platform, file, {
      ...known,
      contexts: { ...known.contexts, [name]: { ...context, nodes } },
    });
  } catch {
    // The file may be read-only, as in a container. The command has found the cluster without these addresses.
  }
}
