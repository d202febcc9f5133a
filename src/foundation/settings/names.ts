/**
 * Lists every node setting by its dotted name, with its kind of value and its description in `--help`.
 *
 * The names come from the schema's type, so a setting that is added there doesn't compile until it is described here.
 * The name also determines the flag (`raft.tickMs` is `--raft-tick-ms`) and the environment variable
 * (`QUORATE_RAFT_TICK_MS`).
 */
import type { NodeSettings } from './schema.js';

type LeafNames<T, Prefix extends string> = {
  [K in keyof T & string]: T[K] extends readonly unknown[]
    ? `${Prefix}${K}`
    : T[K] extends object
      ? LeafNames<T[K], `${Prefix}${K}.`>
      : `${Prefix}${K}`;
}[keyof T & string];

export type SettingName = LeafNames<NodeSettings, ''>;
/** A setting of the kind `repeated` takes a space-separated list, and its flag can be repeated. */
export type SettingKind = 'text' | 'integer' | 'number' | 'boolean' | 'list' | 'repeated';

export interface SettingDescription {
  readonly kind: SettingKind;
  readonly help: string;
  /** Name of the flag's argument in `--help`. */
  readonly argument: string;
  /** Everyday settings come first in `--help`, the others under "Tuning". */
  readonly isCommon: boolean;
}

function isCommon(kind: SettingKind, argument: string, help: string): SettingDescription {
  return { kind, argument, help, isCommon: true };
}

function tuning(kind: SettingKind, argument: string, help: string): SettingDescription {
  return { kind, argument, help, isCommon: false };
}

/** The variable that holds a join token. It is deliberately not a setting, so that it is never logged or stored. */
export const JOIN_TOKEN_VARIABLE = 'QUORATE_JOIN_TOKEN';

/** A master key for encryption at rest: 32 bytes in hexadecimal or base64. */
export const ENCRYPTION_KEY = /[0-9a-fA-F]{64}|[0-9a-zA-Z+/]{43}=/;

export const SETTINGS: Readonly<Record<SettingName, SettingDescription>> = {
  data: isCommon('text', 'DIR', "data directory, which contains the node's identity, settings and data"),
  storage: isCommon(
    'text',
    'WHERE',
    'disk, or memory for tests and throwaway caches; with memory there is no data directory, and data is lost if most nodes restart',
  ),
  grpc: isCommon('text', 'HOST:PORT', 'gRPC address for clients and administrators'),
  peer: isCommon('text', 'HOST:PORT', 'address for traffic between nodes (default: the gRPC port + 50)'),
  resp: isCommon(
    'repeated',
    'LISTENER',
    'Redis listener as HOST:PORT; can be repeated. Options follow after commas: routing=moved to redirect like Redis Cluster, ' +
      'routing=sentinel to answer as a Sentinel, auth=off to let Sentinel clients skip the login, ' +
      'advertise=HOST:PORT to set the address that clients use, and tls=off to disable TLS ' +
      '(default: the gRPC port - 221)',
  ),
  http: isCommon(
    'text',
    'HOST:PORT',
    'address for the console, the HTTP API, health checks and metrics (default: the gRPC port + 100)',
  ),
  httpApi: isCommon(
    'text',
    'MODE',
    'who can use the console and the HTTP API: local (this machine only), on (any machine) or off',
  ),
  httpHosts: tuning(
    'text',
    'NAMES',
    "additional host names for the console, the HTTP API and /metrics, such as a reverse proxy's: NAME[:PORT],...",
  ),
  processes: isCommon(
    'text',
    'auto|COUNT',
    "number of processes, which share this server's addresses, data directory and memory; auto means one per CPU core",
  ),
  processPorts: isCommon(
    'integer',
    'PORT',
    'with several processes: first port of a range in which each process gets ten ports of its own (default: the gRPC port + 10000)',
  ),
  advertiseHost: isCommon(
    'text',
    'HOST',
    'host that clients and other nodes use to reach this node (default: the listening host)',
  ),
  join: isCommon('list', 'HOST:PORT,…', 'gRPC addresses of nodes in the cluster to join'),
  joinTokenFile: isCommon(
    'text',
    'FILE',
    'file with a token from `quorate join-token`, which a server needs to join or create a cluster unless it uses TLS, or the cluster is on 127.0.0.1 and requires no login; or set QUORATE_JOIN_TOKEN to the token',
  ),
  rejoinIfRemoved: isCommon(
    'boolean',
    'true|false',
    "with --join: if the data directory's node was removed from the cluster, delete its data and join as a new node",
  ),
  single: isCommon(
    'boolean',
    'true|false',
    "on first start, create a cluster from this server alone, so you don't need `quorate init`; shards have one replica until the cluster has three machines",
  ),
  shards: isCommon('integer', 'COUNT', 'with --single or --storage memory: number of shards to start with'),
  replicas: isCommon(
    'integer',
    'COUNT',
    'with --single or --storage memory: replicas per shard, once there are enough machines',
  ),
  label: isCommon(
    'list',
    'NAME=VALUE,…',
    "this node's failure domains, widest first, such as zone=a,host=h1; a shard's replicas are spread across domains",
  ),
  weight: isCommon(
    'number',
    'NUMBER',
    "this node's share of the replicas relative to other nodes, such as 0.5 or 2",
  ),
  insecure: isCommon(
    'boolean',
    'true|false',
    'allow connections from other machines without users or without TLS',
  ),
  reads: isCommon(
    'text',
    'MODE',
    'how a new cluster confirms linearizable reads: quorum, or lease, which relies on bounded clock drift; ' +
      'give every node the same one, and change it later with `quorate config set reads` (default: quorum)',
  ),
  'leader.zones': isCommon(
    'text',
    'ZONES',
    "the zones in which a new cluster's leaders run, separated by commas; " +
      'give every node the same ones, and change them later with `quorate config set leader.zones` (default: all)',
  ),
  logLevel: isCommon('text', 'LEVEL', 'debug, info, warn or error'),
  logFormat: isCommon('text', 'FORMAT', 'json, text, or auto (text on a terminal, otherwise json)'),
  logKeys: isCommon(
    'text',
    'MODE',
    'how keys appear in the log, and with encryption in the audit trail: hide, prefix (up to the first colon) or show',
  ),
  'encryption.keyFile': isCommon(
    'text',
    'FILE',
    'turns on encryption at rest, with the master key in this file (32 bytes in hexadecimal or base64); further lines can hold earlier keys',
  ),
  'encryption.keyCommand': isCommon(
    'text',
    'COMMAND',
    "like encryption.keyFile, but this shell command prints the keys; it isn't saved in the data directory, so pass it at every start",
  ),
  'tls.cert': isCommon(
    'text',
    'FILE',
    "this node's PEM certificate; setting it enables TLS on all listeners",
  ),
  'tls.key': isCommon('text', 'FILE', 'private key for tls.cert'),
  'tls.ca': isCommon('text', 'FILE', 'certificate of the CA that issued the node and client certificates'),
  'tls.mode': isCommon(
    'text',
    'MODE',
    'required, optional (also accept connections without TLS, while migrating a cluster) or off',
  ),
  'tls.clientAuth': isCommon(
    'text',
    'MODE',
    'whether clients must present a certificate: none, request or require; other nodes always must',
  ),
  'tls.grpc': tuning(
    'text',
    'TLS',
    'TLS override for the gRPC listener: MODE[,clientAuth=…][,cert=FILE,key=FILE][,ca=FILE]',
  ),
  'tls.http': tuning('text', 'TLS', 'TLS override for the HTTP listener, such as off'),
  'tls.peer': tuning('text', 'TLS', 'TLS override for connections between nodes'),
  'auth.adminPasswordFile': isCommon(
    'text',
    'FILE',
    'make a new cluster require logins, starting with the user admin and the password in this file',
  ),
  'auth.recovery': tuning(
    'boolean',
    'true|false',
    "recover from a lost password: clients on this machine get full access, and allow lists and the cluster's overrides of node settings are ignored",
  ),
  'audit.directory': tuning(
    'text',
    'DIR',
    'directory for the audit trail (default: audit in the data directory)',
  ),
  'audit.filesKept': tuning(
    'integer',
    'COUNT',
    'number of rotated files to keep for each kind of audit trail',
  ),
  'tracing.endpoint': isCommon(
    'text',
    'URL',
    'OpenTelemetry collector that receives traces with OTLP over HTTP, such as http://collector:4318',
  ),
  'tracing.headersFile': tuning(
    'text',
    'FILE',
    'file with headers for the collector, such as a token, with one NAME: VALUE per line',
  ),
  'tracing.sampleRatio': tuning(
    'number',
    'RATIO',
    'fraction of requests to trace, among those that arrive without a traceparent header',
  ),
  'raft.tickMs': tuning('integer', 'MS', "length of a tick, Raft's unit of time"),
  'raft.electionTicks': tuning('integer', 'TICKS', 'ticks without a leader before an election'),
  'raft.diskStallMs': tuning(
    'integer',
    'MS',
    'if a log write takes longer than this, the node steps down as leader of its shards',
  ),
  'log.sync': tuning(
    'boolean',
    'true|false',
    'fsync every log write; false is UNSAFE, because a power failure can lose acknowledged writes',
  ),
  'log.bytesMax': tuning(
    'integer',
    'BYTES',
    "how much of each Raft group's log is retained for a slow backup, a slow archive, or a replica that is still receiving a snapshot",
  ),
  'memory.max': isCommon(
    'text',
    'SIZE',
    "memory for data on this node, shared by all its processes, such as 512mb or 2gb; 0 means no limit (default: up to two thirds of the machine's memory, or a quarter with --storage memory)",
  ),
  'memory.maxItems': isCommon('integer', 'COUNT', 'maximum number of items on this node; 0 means no limit'),
  rule: isCommon(
    'repeated',
    'PATTERN,OPTION=VALUE',
    'a prefix rule that a new cluster starts with; can be repeated. "rows:*,evict=lfu" makes a cache that evicts only the keys that start with rows:. ' +
      'The options are evict, ttl, max-memory, max-disk, redeliver=true, ordered=true and compress=off; ' +
      'give every node the same rules, and change them later with `quorate rules`',
  ),
  'eviction.policy': isCommon(
    'text',
    'POLICY',
    'make a new cluster evict keys of any prefix when memory.max is reached, with a policy such as lfu (recommended) or lru; ' +
      'give every node the same one, and change it later with `quorate config set eviction.policy` (default: no eviction)',
  ),
  'feed.bytesMax': tuning('integer', 'BYTES', "memory for each shard's change feed"),
  'disk.reserveRatio': tuning(
    'number',
    'RATIO',
    'reject writes when less than this fraction of the disk is free',
  ),
  'disk.reserveBytes': tuning(
    'integer',
    'BYTES',
    'reject writes when fewer than this many bytes of disk space are free',
  ),
  'shutdown.timeoutMs': tuning(
    'integer',
    'MS',
    'time limit for a graceful shutdown, which transfers leaderships and finishes in-flight requests',
  ),
  'limits.valueBytesMax': tuning('integer', 'BYTES', 'maximum size of a value'),
  'limits.commandBytesMax': tuning('integer', 'BYTES', "maximum total size of one command's arguments"),
  'limits.connectionsMax': tuning('integer', 'COUNT', 'maximum number of client connections'),
  'limits.outputBytesMax': tuning(
    'integer',
    'BYTES',
    "maximum size of one client's unread replies and messages; above it, writes that return data wait, and a subscriber is disconnected",
  ),
  'limits.outputSoftBytesMax': tuning(
    'integer',
    'BYTES',
    "disconnect a client that reads nothing for ten seconds while its unread replies exceed this size, unless it would lose a write's reply",
  ),
  'limits.requestTimeoutMs': tuning('integer', 'MS', 'time limit for a request'),
  'limits.grpcConnectionsMax': tuning(
    'integer',
    'COUNT',
    'maximum number of gRPC connections, including those from tools',
  ),
  'limits.grpcStreamsMax': tuning(
    'integer',
    'COUNT',
    'maximum number of concurrent calls per gRPC connection',
  ),
  'limits.grpcMessageBytesMax': tuning(
    'integer',
    'BYTES',
    "maximum size of a gRPC request, after decompression, and of a read's result",
  ),
  'internal.checkpointBytes': tuning('integer', 'BYTES', 'log growth that makes a checkpoint due'),
  'internal.checkpointEntries': tuning('integer', 'COUNT', 'log entries that make a checkpoint due'),
  'internal.feedEventsMax': tuning('integer', 'COUNT', 'changes in a change feed'),
  'internal.inflightBytesMax': tuning('integer', 'BYTES', 'memory for unanswered commands'),
  'internal.compressedBytesMin': tuning('integer', 'BYTES', 'shortest string that is compressed'),
  'internal.ballastBytes': tuning('integer', 'BYTES', 'size of the ballast file'),
  'internal.memoryLimitBytes': tuning('integer', 'BYTES', "stand-in for the container's memory limit"),
  'internal.waitForQuorum': tuning(
    'boolean',
    'true|false',
    'whether a shutdown waits while a shard needs the node',
  ),
};

export const SETTING_NAMES: readonly SettingName[] = Object.keys(SETTINGS) as SettingName[];

/**
 * A node or cluster setting with this prefix exists so that tests can reach a rare state quickly. It isn't shown to
 * operators, and can change in any version.
 */
export type InternalName = `internal.${string}`;

export function isOperatorSetting<Name extends string>(name: Name): name is Exclude<Name, InternalName> {
  return !name.startsWith('internal.');
}

export const OPERATOR_SETTING_NAMES = SETTING_NAMES.filter(isOperatorSetting);

export function isSettingName(name: string): name is SettingName {
  return Object.hasOwn(SETTINGS, name);
}

/** `raft.tickMs` -> `raft-tick-ms`. */
function kebab(name: string): string {
  return name.replaceAll('.', '-').replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}

/** The flag without its dashes: `raft.tickMs` is given as `--raft-tick-ms`. */
export function flagOf(name: string): string {
  return kebab(name);
}

export function environmentVariableOf(name: string): string {
  return `QUORATE_${kebab(name).replaceAll('-', '_').toUpperCase()}`;
}
