/**
 * The Redis Cluster clients of ioredis and node-redis, with their default retries, and what each call may have done.
 * The libraries are development dependencies, so they are loaded on demand and aren't bundled
 * (docs/internals/testing.md#the-chaos-harness).
 */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { setTimeout as sleep } from 'node:timers/promises';

import type * as Ioredis from 'ioredis';
import type * as NodeRedis from 'redis';

import { ReplyError, type Reply } from './resp-client.js';
import { REJECTIONS, REPLY_MS_MAX } from './workers.js';

export interface CallOutcome {
  /** Undefined if the call failed. */
  readonly reply: Reply | undefined;
  /** How many times the command may have run, apart from the time that gave the reply. */
  readonly doubts: number;
}

export interface ClusterLibrary {
  readonly name: string;
  /** How many `MOVED` replies the library has received. */
  readonly redirects: () => number;
  /** The second word is the key. An error that no fault explains is returned as a `ReplyError`. */
  call(words: readonly string[]): Promise<CallOutcome>;
  close(): void;
}

const TIMED_OUT = new Error('no reply in time');
const PING = '*1\r\n$4\r\nPING\r\n';
const NODE_REDIS_ERRORS = 'node-redis:error';
const RECONNECT_MS = 200;
const CONNECT_MS_MAX = 90_000;

/** The bundler doesn't follow a name that is in a variable. */
function load<T>(name: string): Promise<T> {
  return import(name) as Promise<T>;
}

function inTime(reply: Promise<unknown>, limitMs = REPLY_MS_MAX): Promise<Reply> {
  const late = sleep(limitMs, undefined, { ref: false }).then(() => Promise.reject(TIMED_OUT));
  return Promise.race([reply as Promise<Reply>, late]);
}

/** Whether this error reply guarantees that the command didn't run. */
function isRejection(text: string): boolean {
  return text.startsWith('MOVED ') || REJECTIONS.test(text);
}

function isExpected(text: string): boolean {
  return isRejection(text) || text.startsWith('OUTCOMEUNKNOWN');
}

function hostAndPort(address: string): { host: string; port: number } {
  const [host = '', port] = address.split(':');
  return { host, port: Number(port) };
}

/**
 * ioredis sends a command again if its connection closes, so one call may run it several times. Every write to a socket
 * may have run, unless it was rejected. `addresses` stands in for a DNS name, which also follows replaced nodes.
 */
export async function connectIoredis(addresses: () => readonly string[]): Promise<ClusterLibrary> {
  const { Cluster, Command } = await load<typeof Ioredis>('ioredis');
  const seeds = addresses().map(hostAndPort);
  const cluster = new Cluster(seeds).on('error', () => undefined);
  let redirects = 0;
  return {
    name: 'ioredis',
    redirects: () => redirects,
    async call([name = '', ...args]) {
      seeds.splice(0, Infinity, ...addresses().map(hostAndPort));
      const command = new Command(name, args, { replyEncoding: 'utf8' });
      let [doubts, isInFlight, isAbandoned] = [0, false, false];
      const encode = command.toWritable.bind(command);
      command.toWritable = (socket) => {
        // The library can't cancel a command, and a write after the call has ended would be missing from the history.
        if (isAbandoned) return PING;
        doubts++;
        isInFlight = true;
        return encode(socket);
      };
      const pending = cluster.sendCommand(command) as Promise<unknown>;
      // The cluster client has just replaced `reject` with the function that retries.
      const retry = command.reject;
      command.reject = (error) => {
        if (isInFlight && isRejection(error.message)) doubts--;
        isInFlight = false;
        if (error.message.startsWith('MOVED ')) redirects++;
        retry.call(command, error);
      };
      try {
        const reply = await inTime(pending);
        return { reply, doubts: doubts - 1 };
      } catch (error) {
        const { name: kind, message } = error as Error;
        return {
          reply: kind === 'ReplyError' && !isExpected(message) ? new ReplyError(message) : undefined,
          doubts,
        };
      } finally {
        isAbandoned = true;
      }
    },
    close: () => cluster.disconnect(),
  };
}

/** node-redis sends a command again only after a redirect, so one call runs it at most once. */
export async function connectNodeRedis(addresses: () => readonly string[]): Promise<ClusterLibrary> {
  const { createCluster, ErrorReply } = await load<typeof NodeRedis>('redis');
  const seedsOf = (): { url: string }[] => addresses().map((address) => ({ url: `redis://${address}` }));
  const rootNodes = seedsOf();
  let [redirects, isClosed] = [0, false];
  // A discovery that is in progress when the client is closed still opens connections, which would reconnect forever.
  const socket = { reconnectStrategy: (): number | false => !isClosed && RECONNECT_MS };
  const cluster = createCluster({ rootNodes, defaults: { socket } }).on('error', () => undefined);
  const onError = (event: unknown): void => {
    const { origin, error } = event as { origin: string; error: Error };
    if (origin === 'cluster' && error.message.startsWith('MOVED ')) redirects++;
  };
  subscribe(NODE_REDIS_ERRORS, onError);
  const close = (): void => {
    isClosed = true;
    unsubscribe(NODE_REDIS_ERRORS, onError);
    cluster.destroy();
  };
  // The library would try forever to reach an address that a node has listed by mistake.
  await inTime(cluster.connect(), CONNECT_MS_MAX).catch((error: unknown) => {
    close();
    throw new Error(`node-redis can't connect: ${String(error)}`);
  });
  return {
    name: 'node-redis',
    redirects: () => redirects,
    async call(words) {
      rootNodes.splice(0, Infinity, ...seedsOf());
      try {
        return { reply: await inTime(cluster.sendCommand(words[1], false, [...words])), doubts: 0 };
      } catch (error) {
        if (!(error instanceof ErrorReply)) return { reply: undefined, doubts: 1 };
        const { message } = error;
        return {
          reply: isExpected(message) ? undefined : new ReplyError(message),
          doubts: isRejection(message) ? 0 : 1,
        };
      }
    },
    close,
  };
}
