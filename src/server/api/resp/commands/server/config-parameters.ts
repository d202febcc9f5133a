/**
 * The parameters that CONFIG SET can change, under their Redis names. There are three kinds:
 *
 * - Settings of this node's front end, which last until it restarts (node-operations.ts).
 * - Cluster settings, which are persistent and apply to all nodes.
 * - Parameters that applications commonly set, but that have no meaning here. They are stored, and have no effect.
 *
 * All other parameters are immutable, and accept only their current value.
 */
import { DEFAULT_USER } from '../../../../access/index.js';
import { IDEMPOTENCE_DEFAULT } from '../../../../../foundation/base/index.js';
import {
  policyOfRedisName,
  readKeyspaceEvents,
  REDIS_POLICY_NAMES,
} from '../../../../../foundation/settings/index.js';
import type { CommandContext, CommandServer, ConnectionLogin } from '../../command-context.js';
import type { ConfigRow, OperationDone } from '../../node-operations.js';
import { listenerOf, PERCENTILES } from './info-command.js';

const INT32_MAX = 2 ** 31 - 1;
const SLOW_LOG_ENTRIES_MAX = 100_000;
const ACL_LOG_ENTRIES_MAX = 1_024;
const NOT_AN_INTEGER = "argument couldn't be parsed into an integer";
const NOT_A_SIZE = 'argument must be a memory value';
/** Redis' size units, where `k` is 1000 and `kb` is 1024. */
const UNIT_BYTES: Readonly<Record<string, number>> = {
  '': 1,
  b: 1,
  k: 1000,
  kb: 1024,
  m: 1000 ** 2,
  mb: 1024 ** 2,
  g: 1000 ** 3,
  gb: 1024 ** 3,
};

/** Applies a change. `done` may be called before this returns. */
export type Change = (done: OperationDone, login: ConnectionLogin) => void;

export interface Parameter {
  readonly name: string;
  /**
   * Returns the current value, or null if it can't be shown. There is no such function if the value comes from
   * `CommandServer.node` instead.
   */
  readonly read: ((server: CommandServer) => string | null) | null;
  /** Returns the change that sets this value, or a description of why the value is invalid. */
  readonly prepare: (server: CommandServer, value: string) => Change | string;
}

function integer(
  name: string,
  min: number,
  max: number,
  read: (server: CommandServer) => number,
  write: (server: CommandServer, value: number) => void,
): Parameter {
  return {
    name,
    read: (server) => String(read(server)),
    prepare: (server, text) => {
      if (!/^-?\d{1,15}$/.test(text)) return NOT_AN_INTEGER;
      const value = Number(text);
      if (value < min || value > max) return `argument must be between ${min} and ${max} inclusive`;
      return (done) => {
        write(server, value);
        done('');
      };
    },
  };
}

const MAX_CLIENTS: Parameter = {
  name: 'maxclients',
  read: ({ settings }) => String(settings.connectionsMax),
  prepare: (server, text) => {
    const { connectionsMax } = server.limits;
    if (!/^\d{1,15}$/.test(text)) return NOT_AN_INTEGER;
    const value = Number(text);
    if (value < 1 || value > connectionsMax) {
      return `argument must be between 1 and ${connectionsMax}, which is this node's limits.connectionsMax`;
    }
    return (done) => {
      server.settings.connectionsMax = value;
      done('');
    };
  },
};

/** Sets the cluster setting `memory.max`, which caps the memory that each node uses for data. */
const MAX_MEMORY: Parameter = {
  name: 'maxmemory',
  read: null,
  prepare: ({ node }, text) => {
    const bytes = parseSize(text);
    if (bytes === null) return NOT_A_SIZE;
    // The cluster setting can only lower a node's own limit, so a higher value would have no effect.
    const bytesMax = node.configuredMemoryBytesMax || Infinity;
    if (bytes > bytesMax) return `argument must be at most ${bytesMax}, which is this node's memory.max`;
    return (done) => node.changeClusterSetting('memory.max', bytes === 0 ? '' : String(bytes), done);
  },
};

const MAX_MEMORY_POLICY: Parameter = {
  name: 'maxmemory-policy',
  read: null,
  prepare: ({ node }, text) => {
    const policy = policyOfRedisName(text.toLowerCase());
    if (policy === undefined) return notOneOfText(Object.values(REDIS_POLICY_NAMES));
    return (done) => node.changeClusterSetting('eviction.policy', policy, done);
  },
};

const NOTIFY_KEYSPACE_EVENTS: Parameter = {
  name: 'notify-keyspace-events',
  read: null,
  prepare: ({ node }, text) => {
    if (readKeyspaceEvents(text) === null) {
      return "Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.";
    }
    return (done) => node.changeClusterSetting('notify.keyspaceEvents', text, done);
  },
};

/** The password of the `default` user. It is stored as a hash, so it can't be shown. An empty value means that there is none. */
const REQUIREPASS: Parameter = {
  name: 'requirepass',
  read: ({ access }) => (access.principal(DEFAULT_USER)?.user.passwordHashes.length ? null : ''),
  prepare: ({ access }, text) => {
    const digest = access.passwords.sha256(Uint8Array.from(text, (character) => character.charCodeAt(0)));
    const rules = text === '' ? ['nopass'] : ['resetpass', `#${digest}`];
    return (done, login) =>
      login.setUser(DEFAULT_USER, rules, (error) => done(error?.message ?? '', error?.code));
  },
};

/** The parameters that have no effect, with their Redis defaults. */
const WITHOUT_EFFECT = `
  active-expire-effort=1 activedefrag=no activerehashing=yes busy-reply-threshold=5000 dynamic-hz=yes
  hash-max-listpack-entries=512 hash-max-listpack-value=64 hash-max-ziplist-entries=512
  hash-max-ziplist-value=64 hll-sparse-max-bytes=3000 hz=10 latency-tracking=yes lazyfree-lazy-eviction=no
  lazyfree-lazy-expire=no lazyfree-lazy-server-del=no lazyfree-lazy-user-del=no lazyfree-lazy-user-flush=no
  lfu-decay-time=1 lfu-log-factor=10 list-compress-depth=0 list-max-listpack-size=-2 list-max-ziplist-size=-2
  lua-time-limit=5000 maxmemory-eviction-tenacity=10 maxmemory-samples=5 rdbcompression=yes
  set-max-intset-entries=512 set-max-listpack-entries=128 set-max-listpack-value=64
  stop-writes-on-bgsave-error=yes stream-node-max-bytes=4096 stream-node-max-entries=100 tcp-keepalive=300
  zset-max-listpack-entries=128 zset-max-listpack-value=64 zset-max-ziplist-entries=128
  zset-max-ziplist-value=64
  active-defrag-cycle-max=25 active-defrag-cycle-min=1 active-defrag-ignore-bytes=104857600
  active-defrag-max-scan-fields=1000 active-defrag-threshold-lower=10 active-defrag-threshold-upper=100
  aof-rewrite-incremental-fsync=yes aof-use-rdb-preamble=yes auto-aof-rewrite-min-size=67108864
  auto-aof-rewrite-percentage=100 jemalloc-bg-thread=yes max-new-connections-per-cycle=10
  max-new-tls-connections-per-cycle=1 no-appendfsync-on-rewrite=no rdb-save-incremental-fsync=yes
  repl-backlog-size=1048576 repl-backlog-ttl=3600 repl-diskless-sync=yes repl-diskless-sync-delay=5 repl-timeout=60
  replica-lazy-flush=no
`
  .trim()
  .split(/\s+/);

/** `problemOf` returns why a value is invalid, or ''. By default, a value must be of the same kind as the default. */
function withoutEffect(
  entry: string,
  problemOf?: (text: string, server: CommandServer) => string,
): Parameter {
  const [name, value] = rowOf(entry);
  problemOf ??= value === 'yes' || value === 'no' ? problemOfSwitch : problemOfNumber;
  // An old name shares its value with the new one.
  const key = name.replace('ziplist', 'listpack').replace('lua-time-limit', 'busy-reply-threshold');
  return {
    name,
    read: ({ settings }) => settings.withoutEffect.get(key) ?? value,
    prepare: (server, text) =>
      problemOf(text, server) ||
      ((done) => {
        server.settings.withoutEffect.set(key, text);
        done('');
      }),
  };
}

function problemOfSwitch(text: string): string {
  return /^(yes|no)$/i.test(text) ? '' : "argument must be 'yes' or 'no'";
}

function problemOfNumber(text: string): string {
  return /^-?\d+$/.test(text) || parseSize(text) !== null ? '' : NOT_AN_INTEGER;
}

function oneOf(...words: string[]): (text: string) => string {
  return (text) => (words.includes(text.toLowerCase()) ? '' : notOneOfText(words));
}

function notOneOfText(words: Iterable<string>): string {
  return `argument(s) must be one of the following: ${[...words].join(', ')}`;
}

/** A node with a disk already saves every write, which satisfies any schedule. */
const SAVE = withoutEffect('save=', (text, { node }) => {
  if (text === '') return '';
  if (!/^\d+ \d+( \d+ \d+)*$/.test(text)) return 'Invalid save parameters';
  return node.facts().isInMemory === true ? 'this node keeps nothing on disk' : '';
});

const MAX_MEMORY_CLIENTS = withoutEffect('maxmemory-clients=0', (text) => {
  if (/^\d+%$/.test(text))
    return Number(text.slice(0, -1)) > 100 ? 'percentage argument must be less or equal to 100' : '';
  return parseSize(text) === null ? 'argument must be a memory or percent value' : '';
});

const QUERY_BUFFER_LIMIT: Parameter = {
  name: 'client-query-buffer-limit',
  read: ({ limits }) => String(limits.commandBytesMax),
  prepare: ({ limits }, text) =>
    parseSize(text) === limits.commandBytesMax
      ? (done) => done('')
      : 'change the node setting limits.commandBytesMax, which needs a restart',
};

/** Redis' debugging parameters, which CONFIG GET finds only by their exact names. */
export const HIDDEN_ROWS: readonly ConfigRow[] = [
  ['key-load-delay', '0'],
  ['rdb-key-save-delay', '0'],
];

/** The parameters whose values are true of every node. */
const CONSTANT_ROWS = `
  acl-pubsub-default=resetchannels aclfile= daemonize=no enable-debug-command=no enable-module-command=no
  enable-protected-configs=no io-threads=1 locale-collate= logfile= masterauth= masteruser= pidfile=
  replica-read-only=yes replicaof= slave-read-only=yes slaveof= supervised=no syslog-enabled=no unixsocket=
`
  .trim()
  .split(/\s+/)
  .map(rowOf);

/** The rows of CONFIG GET that `PARAMETERS` can't read. They are immutable, unless `PARAMETERS` has their name. */
export function fixedRows(c: CommandContext): readonly ConfigRow[] {
  const { host, port } = listenerOf(c);
  return [
    ...c.server.node.config(),
    ['bind', host],
    ['port', port],
    ['cluster-enabled', c.routing.mode === 'moved' ? 'yes' : 'no'],
    ['cluster-require-full-coverage', 'no'],
    ['databases', c.routing.mode === 'moved' ? '1' : '16'],
    ['latency-tracking-info-percentiles', PERCENTILES.join(' ')],
    ['stream-idmp-duration', String(IDEMPOTENCE_DEFAULT)],
    ['stream-idmp-maxsize', String(IDEMPOTENCE_DEFAULT)],
    ...CONSTANT_ROWS,
    ...HIDDEN_ROWS,
  ];
}

export const PARAMETERS: readonly Parameter[] = [
  integer(
    'acllog-max-len',
    0,
    ACL_LOG_ENTRIES_MAX,
    ({ access }) => access.aclLog.entriesMax,
    ({ access }, entries) => (access.aclLog.entriesMax = entries),
  ),
  integer(
    'latency-monitor-threshold',
    0,
    INT32_MAX,
    ({ settings }) => settings.latencyThresholdMs,
    ({ settings }, ms) => (settings.latencyThresholdMs = ms),
  ),
  integer(
    'slowlog-log-slower-than',
    -1,
    Number.MAX_SAFE_INTEGER,
    ({ settings }) => settings.slowLogMicros,
    ({ settings }, micros) => (settings.slowLogMicros = micros),
  ),
  integer(
    'slowlog-max-len',
    0,
    SLOW_LOG_ENTRIES_MAX,
    ({ settings }) => settings.slowLogEntriesMax,
    ({ settings }, entries) => (settings.slowLogEntriesMax = entries),
  ),
  integer(
    'timeout',
    0,
    INT32_MAX,
    ({ settings }) => settings.idleSecondsMax,
    ({ settings }, seconds) => (settings.idleSecondsMax = seconds),
  ),
  integer(
    'tracking-table-max-keys',
    0,
    Number.MAX_SAFE_INTEGER,
    ({ tracking }) => tracking.keysMax,
    ({ tracking }, count) => tracking.limitKeys(count),
  ),
  MAX_CLIENTS,
  MAX_MEMORY,
  MAX_MEMORY_POLICY,
  NOTIFY_KEYSPACE_EVENTS,
  REQUIREPASS,
  SAVE,
  MAX_MEMORY_CLIENTS,
  QUERY_BUFFER_LIMIT,
  withoutEffect('loglevel=notice', oneOf('debug', 'verbose', 'notice', 'warning', 'nothing')),
  withoutEffect('sanitize-dump-payload=no', oneOf('no', 'yes', 'clients')),
  ...WITHOUT_EFFECT.map((entry) => withoutEffect(entry)),
];

function rowOf(entry: string): ConfigRow {
  const [name = '', value = ''] = entry.split('=');
  return [name, value];
}

function parseSize(text: string): number | null {
  const found = /^(\d{1,15})([a-z]*)$/.exec(text.toLowerCase());
  const unit = UNIT_BYTES[found?.[2] ?? 'none'];
  return found === null || unit === undefined ? null : Number(found[1]) * unit;
}
