/**
 * Contexts: clusters that the user has given a name, each with the addresses of its nodes and what encrypts the way there. So
 * commands need no options, and find the cluster while any of its nodes runs.
 *
 * They are in a file of the user. Each command that hears of the cluster's nodes adds them, so that the next command knows them.
 */
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { QuorateError } from '../../base/errors/index.js';
import type { ControlClient } from '../../ports/index.js';
import type { TlsFiles } from './cli-deps.js';
import type { LoginFlags } from './arguments.js';

export interface Context {
  /** gRPC addresses that the user named. */
  readonly endpoints: readonly string[];
  /** Those of all nodes, as the cluster told them last. */
  readonly nodes: readonly string[];
  /** Null: nothing is encrypted. The paths are absolute. */
  readonly tls: TlsFiles | null;
  /** The user, and the file with its secret. The secret itself is never kept here. */
  readonly login?: LoginFlags;
}

export interface Contexts {
  /** Name of the context that counts where none is named; empty: none does. */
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
    throw new QuorateError('INVALID_ARGUMENT', `${file} is damaged`, {
      next: 'correct or remove it, and name the clusters again: quorate context set',
    });
  }
}

/** Readable for this user alone. */
export function writeContexts(file: string, contexts: Contexts): void {
  mkdirSync(path.dirname(file), { recursive: true });
  writeFileSync(`${file}.${process.pid}`, `${JSON.stringify(contexts, null, 2)}\n`, { mode: 0o600 });
  renameSync(`${file}.${process.pid}`, file);
}

/** Throws INVALID_ARGUMENT if there is no context of that name. */
export function contextNamed({ contexts }: Contexts, name: string): Context {
  const found = Object.hasOwn(contexts, name) ? contexts[name] : undefined;
  if (found !== undefined) return found;
  const names = Object.keys(contexts).join(', ') || 'none';
  throw new QuorateError('INVALID_ARGUMENT', `there is no context ${name}; there are: ${names}`, {
    next: '`quorate context list` shows all of them',
  });
}

/**
 * The name of the context that a command uses: the one that the user named, or else the one to which the endpoints belong, or else
 * the current one. Empty: none.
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

/** The same client, which keeps the addresses of the cluster's nodes in the context when it hears them. */
export function learningNodes(client: ControlClient, file: string, name: string): ControlClient {
  return {
    call: (address, method, request, deadlineMs, done) =>
      client.call(address, method, request, deadlineMs, (failure, response) => {
        if (method === 'cluster' && response !== null && 'nodes' in response) {
          const nodes = response.nodes as readonly { state: string; addresses: { grpc: string } }[];
          keepNodes(
            file,
            name,
            nodes.filter(({ state }) => state !== 'removed').map(({ addresses }) => addresses.grpc),
          );
        }
        done(failure, response);
      }),
  };
}

function keepNodes(file: string, name: string, nodes: readonly string[]): void {
  const known = readContexts(file);
  const context = known.contexts[name];
  if (context === undefined || context.nodes.join() === nodes.join()) return;
  writeContexts(file, { ...known, contexts: { ...known.contexts, [name]: { ...context, nodes } } });
}
