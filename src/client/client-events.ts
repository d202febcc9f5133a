/** A client's events, for listeners and metrics, and the messages that it sends to a logger. */
import type { QuorateError } from '../foundation/base/index.js';
import { checkFunction, invalidArgument } from './arguments.js';

/** The client's events by name, for `cache.on`. */
export interface ClientEventMap {
  /** The client received the shard map, either for the first time or after `disconnected`. */
  connected: { readonly address: string };
  /** No node is reachable. The client keeps trying. */
  disconnected: { readonly reason: string };
  /**
   * Another cluster has replaced the old one, for example after a restore. Near caches are emptied, and locks are lost.
   * If `shard` is set, the cluster is the same, but that shard was recovered and may have lost acknowledged writes.
   * Near caches are then emptied too, and a lock is lost if the shard no longer has it.
   */
  resync: { readonly clusterId: string; readonly previousClusterId: string; readonly shard?: number };
  /**
   * A circuit breaker opened, so calls to the shard fail immediately. `shard` is -1 if the client has never reached a
   * node.
   */
  unavailable: { readonly shard: number; readonly error: QuorateError };
  /** A circuit breaker closed, so calls to the shard are sent again. */
  available: { readonly shard: number };
  /** A call to the cluster finished. `error` is undefined if it succeeded. */
  call: { readonly operation: string; readonly durationMs: number; readonly error: unknown };
  /**
   * A key in a namespace was read. `near` is a hit in the near cache, and `stale` means that an old value was returned.
   */
  read: { readonly namespace: string; readonly outcome: 'near' | 'hit' | 'stale' | 'miss' };
  /** A loader finished. It is emitted for each of the loader's keys. `error` is undefined if it succeeded. */
  load: KeyEvent & { readonly durationMs: number; readonly error: unknown };
  /**
   * A value was loaded and returned, but couldn't be stored. Also emitted if a background refresh gets an error while
   * taking the lease that it needs to load the key.
   */
  notStored: KeyEvent & { readonly error: unknown };
  /** The namespace's codec or schema rejected a stored value. */
  unreadable: KeyEvent & { readonly error: unknown };
  /** The key couldn't be prefetched, or the namespace's `prefetch` function failed for it. */
  notPrefetched: KeyEvent & { readonly error: unknown };
  /** A waiting pop had ended without its result when its node failed, and what it may have taken couldn't be requeued. */
  notRequeued: { readonly key: Uint8Array; readonly error: unknown };
  /** A near cache can't watch its keys, so it keeps each value for at most `maxStale`. */
  notWatched: { readonly namespace: string; readonly error: QuorateError };
}

/**
 * The namespace and key that an event is about.
 *
 * @inline
 */
interface KeyEvent {
  readonly namespace: string;
  readonly key: string;
}

/** Receives the client's log messages. You can pass `console`, or a pino or winston logger. */
export interface ClientLogger {
  info(message: string): void;
  warn(message: string): void;
}

type EventName = keyof ClientEventMap;
type Line = readonly [level: keyof ClientLogger, message: string] | null;

/** The log message for each event. Messages never include keys, which may be sensitive. */
const LINES: { readonly [Name in EventName]: ((event: ClientEventMap[Name]) => Line) | null } = {
  connected: ({ address }) => ['info', `connected to ${address}`],
  disconnected: ({ reason }) => ['warn', `no node can be reached: ${reason}`],
  resync: ({ clusterId, previousClusterId, shard }) => [
    'warn',
    shard === undefined
      ? `cluster ${clusterId} has replaced cluster ${previousClusterId}`
      : `shard ${shard} was recovered, and may have lost writes`,
  ],
  unavailable: ({ error }) => ['warn', error.message],
  available: ({ shard }) => ['info', `${shard < 0 ? 'the cluster' : `shard ${shard}`} is responding again`],
  call: null,
  read: null,
  load: ({ namespace, error }) => (error === undefined ? null : warning(namespace, 'a loader failed', error)),
  notStored: ({ namespace, error }) => warning(namespace, 'a loaded value was not stored', error),
  unreadable: ({ namespace, error }) => warning(namespace, 'a stored value is unreadable', error),
  notPrefetched: ({ namespace, error }) => warning(namespace, 'a prefetch failed', error),
  notRequeued: ({ error }) => warning('', 'an abandoned pop may have lost its elements', error),
  notWatched: ({ namespace, error }) => warning(namespace, 'the near cache cannot watch its keys', error),
};

/** Each kind of event is logged at most once per this interval. */
const LOG_PAUSE_MS = 1000;

export class ClientEvents {
  private readonly listeners = new Map<EventName, Set<(event: never) => void>>();
  private readonly loggedAt = new Map<string, number>();

  constructor(
    private readonly logger: ClientLogger | null,
    private readonly monoMs: () => number,
  ) {}

  /** Returns a function that removes the listener. Throws INVALID_ARGUMENT. */
  on<Name extends EventName>(name: Name, listener: (event: ClientEventMap[Name]) => void): () => void {
    if (!Object.hasOwn(LINES, name))
      throw invalidArgument('event', name, `one of ${Object.keys(LINES).join(', ')}`);
    checkFunction('listener', listener);
    const listeners = this.listeners.get(name) ?? new Set();
    this.listeners.set(name, listeners.add(listener));
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.listeners.delete(name);
    };
  }

  hasListeners(name: EventName): boolean {
    return this.listeners.size > 0 && this.listeners.has(name);
  }

  emit<Name extends EventName>(name: Name, event: ClientEventMap[Name]): void {
    if (this.logger !== null) this.log(name, LINES[name]?.(event) ?? null);
    for (const listener of this.listeners.get(name) ?? []) this.callListener(name, listener, event as never);
  }

  /** Calls an application callback. If it throws, the error is logged and doesn't affect the client. */
  callListener<Event>(name: string, listener: (event: Event) => void, event: Event): void {
    try {
      listener(event);
    } catch (error) {
      this.log('listener', ['warn', `the ${name} listener threw: ${messageOf(error)}`]);
    }
  }

  private log(kind: string, line: Line): void {
    if (line === null) return;
    const nowMs = this.monoMs();
    if (nowMs - (this.loggedAt.get(kind) ?? -Infinity) < LOG_PAUSE_MS) return;
    this.loggedAt.set(kind, nowMs);
    try {
      this.logger?.[line[0]](`quorate: ${line[1]}`);
    } catch {
      // There is nowhere to report this error, and it must not fail the call that was being logged.
    }
  }
}

function warning(namespace: string, what: string, error: unknown): Line {
  return ['warn', `${namespace === '' ? '' : `namespace ${namespace}: `}${what}: ${messageOf(error)}`];
}

export function messageOf(error: unknown): string {
  return typeof error === 'object' && error !== null && 'message' in error
    ? String(error.message)
    : String(error);
}
