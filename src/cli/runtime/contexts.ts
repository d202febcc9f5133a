/**
 * A context is a named cluster with its node addresses and TLS files. With a context, commands need no connection
 * options, and they find the cluster as long as any of its nodes is running.
 *
 * Contexts are stored in a per-user file. Whenever a command receives the cluster's node list, it saves the addresses
 * for the next command.
 */
import { existsSync } from 'node:fs';
import path from 'node:path';

import { QuorateError } from '../../foundation/base/errors/index.js';
import type { ControlClient } from '../../foundation/ports/index.js';
import { textOfFile } from '../../foundation/base/text-files/index.js';
import type { Platform, TlsFiles } from './cli-deps.js';
import type { LoginFlags } from './arguments.js';
import { fileErrorOf } from './failures.js';
import { readUserFile } from './user-files.js';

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

const FIX_OR_DELETE = 'fix or delete the file, then add the clusters again with quorate context set';

/** A file that can't be used is an error, because without its contexts a command could go to another cluster. */
export function readContexts(file: string): Contexts {
  const text = existsSync(file) ? readUserFile(file, textOfFile, FIX_OR_DELETE) : '';
  if (text.trim() === '') return NONE;
  try {
    return contextsIn(JSON.parse(text));
  } catch (error) {
    const message = `${file} is corrupt: ${(error as Error).message}`;
    throw new QuorateError('INVALID_ARGUMENT', message, { next: FIX_OR_DELETE });
  }
}

/** The file may have been edited by hand. A section that is null or missing counts as empty. */
function contextsIn(json: unknown): Contexts {
  const { current, contexts } = objectAt('the top level', json);
  const entries = Object.entries(objectAt('contexts', contexts ?? {}));
  return {
    current: textAt('current', current ?? ''),
    contexts: Object.fromEntries(
      entries.map(([name, value]) => [name, contextAt(`contexts.${name}`, value)]),
    ),
  };
}

function contextAt(at: string, value: unknown): Context {
  const { endpoints, nodes, tls = null, login = null, ...others } = objectAt(at, value);
  return {
    endpoints: listAt(`${at}.endpoints`, endpoints),
    nodes: listAt(`${at}.nodes`, nodes ?? []),
    tls: tls === null ? null : textsAt(`${at}.tls`, tls),
    ...(login !== null && { login: textsAt(`${at}.login`, login) }),
    ...others,
  };
}

function objectAt(at: string, value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value === 'object' && value !== null && !Array.isArray(value)) return { ...value };
  throw new Error(`expected an object at ${at}`);
}

function textsAt(at: string, value: unknown): Record<string, string> {
  const given = Object.entries(objectAt(at, value)).filter(([, text]) => text !== null);
  return Object.fromEntries(given.map(([name, text]) => [name, textAt(`${at}.${name}`, text)]));
}

function listAt(at: string, value: unknown): string[] {
  if (Array.isArray(value)) return value.map((text, i) => textAt(`${at}[${i}]`, text));
  throw new Error(`expected a list at ${at}`);
}

function textAt(at: string, value: unknown): string {
  if (typeof value === 'string') return value;
  throw new Error(`expected a string at ${at}`);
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
