/** Formats and filters connections for CLIENT LIST, INFO and KILL. */
import type { MonoMs } from '../../../../foundation/base/index.js';
import type { ClientConnection, ClientState } from '../client-state.js';

/** Redis' client types. In Quorate, no client is ever a replica or a master. */
export const CLIENT_TYPES: ReadonlySet<string> = new Set(['normal', 'master', 'replica', 'slave', 'pubsub']);

export function clientTypeOf({ subscriptions }: ClientState): string {
  return subscriptions !== null && subscriptions.count > 0 ? 'pubsub' : 'normal';
}

/** The kinds of connection filters. The numbers are sent to other nodes, and must never be reused. */
export const FilterKind = {
  ids: 0,
  address: 1,
  localAddress: 2,
  minAgeSeconds: 3,
  user: 4,
  type: 5,
} as const;

export interface ClientFilter {
  readonly kind: number;
  /** Multiple IDs are separated by spaces. */
  readonly value: string;
}

/** Returns a predicate for the connections that match all filters. */
export function matcherOf(
  filters: readonly ClientFilter[],
  nowMs: MonoMs,
): (connection: ClientConnection) => boolean {
  const tests = filters.map(({ kind, value }): ((connection: ClientConnection) => boolean) => {
    switch (kind) {
      case FilterKind.ids: {
        const ids = new Set(value.split(' ').map(Number));
        return ({ id }) => ids.has(id);
      }
      case FilterKind.address:
        return ({ remoteAddress }) => remoteAddress === value;
      case FilterKind.localAddress:
        return ({ localAddress }) => localAddress === value;
      case FilterKind.minAgeSeconds:
        return ({ connectedMs }) => nowMs - connectedMs >= Number(value) * 1000;
      case FilterKind.user:
        return ({ client }) => client.userName === value;
      case FilterKind.type:
        return ({ client }) => clientTypeOf(client) === value;
      default:
        return () => false;
    }
  });
  return (connection) => tests.every((test) => test(connection));
}

/**
 * Formats one line in Redis' format, without the newline. Redis' per-client buffers don't exist here, so their
 * sizes are 0.
 */
export function describeClient(connection: ClientConnection, lastCommand: string, nowMs: MonoMs): string {
  const { client, inputBytes, unsentBytes, pendingCount } = connection;
  const names = client.subscriptions?.names;
  const events = `${connection.isReading ? 'r' : ''}${unsentBytes > 0 ? 'w' : ''}`;
  const fields: (readonly [name: string, value: string | number])[] = [
    ['id', connection.id],
    ['addr', connection.remoteAddress],
    ['laddr', connection.localAddress],
    ['fd', -1],
    ['name', client.name],
    ['age', secondsSince(connection.connectedMs, nowMs)],
    ['idle', secondsSince(connection.activeMs, nowMs)],
    ['flags', flagsOf(connection)],
    ['db', client.database],
    ['sub', names?.channel.size ?? 0],
    ['psub', names?.pattern.size ?? 0],
    ['ssub', names?.shardChannel.size ?? 0],
    ['multi', client.transaction.queuedCount],
    ['watch', client.transaction.watched?.count ?? 0],
    ['qbuf', inputBytes],
    ['qbuf-free', 0],
    ['argv-mem', 0],
    ['multi-mem', client.transaction.queuedBytes],
    ['rbs', 0],
    ['rbp', 0],
    ['obl', 0],
    ['oll', pendingCount],
    ['omem', unsentBytes],
    ['tot-mem', inputBytes + unsentBytes],
    ['events', events],
    ['cmd', lastCommand],
    ['user', client.userName],
    ['redir', client.tracking === null ? -1 : (client.tracking.options.redirect?.id ?? 0)],
    ['resp', client.version],
    ['lib-name', client.libraryName],
    ['lib-ver', client.libraryVersion],
    ['io-thread', 0],
    ['tot-net-in', connection.receivedBytes],
    ['tot-net-out', connection.sentBytes],
    ['tot-cmds', connection.commandCount],
  ];
  return fields.map(([name, value]) => `${name}=${value}`).join(' ');
}

function flagsOf({ client, blocking, waitsForPause }: ClientConnection): string {
  const isSubscriber = clientTypeOf(client) === 'pubsub';
  const { tracking } = client;
  const flags = [
    client.isMonitor ? 'O' : '',
    isSubscriber ? 'P' : '',
    client.transaction.isOpen ? 'x' : '',
    blocking?.isBlocked === true || waitsForPause ? 'b' : '',
    tracking === null ? '' : 't',
    tracking?.isRedirectBroken === true ? 'R' : '',
    tracking?.options.isBroadcast === true ? 'B' : '',
    client.readOnly ? 'r' : '',
    client.isNoTouch ? 'T' : '',
  ].join('');
  return flags === '' ? 'N' : flags;
}

function secondsSince(fromMs: MonoMs, nowMs: MonoMs): number {
  return Math.max(0, Math.floor((nowMs - fromMs) / 1000));
}
