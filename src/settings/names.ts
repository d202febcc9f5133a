/**
 * All settings of a node by their dotted names, with the kind of their values and their line in `--help`.
 *
 * The names come from the schema's type, so a setting that is added there does not compile until it is
 * described here. The name also gives the flag (`raft.tickMs` is `--raft-tick-ms`) and the environment variable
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
/** `listeners`: several, separated by blanks; the flag may be repeated instead. */
export type SettingKind = 'text' | 'integer' | 'number' | 'boolean' | 'list' | 'listeners';

export interface SettingDescription {
  readonly kind: SettingKind;
  readonly help: string;
  /** Name of the flag's argument in `--help`. */
  readonly argument: string;
  /** Everyday settings come first in `--help`, the others under "Tuning". */
  readonly everyday: boolean;
}

function everyday(kind: SettingKind, argument: string, help: string): SettingDescription {
  return { kind, argument, help, everyday: true };
}

function tuning(kind: SettingKind, argument: string, help: string): SettingDescription {
  return { kind, argument, help, everyday: false };
}

/** The variable that holds a join token. It is no setting, so that it is never logged or stored. */
export const JOIN_TOKEN_VARIABLE = 'QUORATE_JOIN_TOKEN';

export const SETTINGS: Readonly<Record<SettingName, SettingDescription>> = {
  data: everyday('text', 'DIR', 'data directory; holds identity, settings and all data'),
  storage: everyday(
    'text',
    'WHERE',
    'disk, or memory for tests and throw-away caches: no data directory, and the data are lost when most nodes restart',
  ),
  grpc: everyday('text', 'HOST:PORT', 'gRPC address for clients and administrators'),
  peer: everyday(
    'text',
    'HOST:PORT',
    'address for other nodes only: links and control calls (default: the gRPC port + 50)',
  ),
  resp: everyday(
    'listeners',
    'LISTENER',
    "Redis' protocol: HOST:PORT, and behind it ,routing=moved to redirect as Redis Cluster does, " +
      ',transactions=fast to give up atomicity across shards for speed, ' +
      ',advertise=HOST:PORT for the address that others use and ,tls=off for one without TLS; may be repeated ' +
      '(default: the gRPC port - 221)',
  ),
  http: everyday('text', 'HOST:PORT', 'console, API, health, metrics (default: the gRPC port + 100)'),
  httpApi: everyday(
    'text',
    'MODE',
    'who gets the console and the HTTP API: local (this machine), on (all), off',
  ),
  httpHosts: tuning(
    'text',
    'NAMES',
    'more names under which the console, the HTTP API and /metrics are reached, such as that of a reverse proxy: NAME[:PORT],...',
  ),
  processes: everyday(
    'text',
    'auto|COUNT',
    'processes that share the addresses, data directory and memory of this server; auto: one for each core',
  ),
  processPorts: everyday(
    'integer',
    'PORT',
    'first of the ports that each of several processes has for itself, ten for each (default: the gRPC port + 10000)',
  ),
  advertiseHost: everyday(
    'text',
    'HOST',
    'host under which others reach this node (default: the listening host)',
  ),
  join: everyday('list', 'HOST:PORT,…', 'gRPC addresses of nodes to ask for a cluster'),
  joinTokenFile: everyday(
    'text',
    'FILE',
    'file with a token of `quorate join-token`, to join or found a cluster beyond 127.0.0.1 without TLS; QUORATE_JOIN_TOKEN may hold the token itself',
  ),
  single: everyday('boolean', 'true|false', 'found a cluster of this one node, without `quorate init`'),
  shards: everyday('integer', 'COUNT', 'with --single or --storage memory: number of shards to start with'),
  replicas: everyday('integer', 'COUNT', 'with --storage memory and --join: replicas of each shard'),
  label: everyday(
    'list',
    'NAME=VALUE,…',
    'failure domains of this node, the widest first, such as zone=a,host=h1; replicas of a shard are placed in different ones',
  ),
  weight: everyday('number', 'NUMBER', 'share of replicas relative to other nodes, such as 0.5 or 2'),
  insecure: everyday(
    'boolean',
    'true|false',
    'allow listening beyond this machine without users or without TLS',
  ),
  reads: everyday(
    'text',
    'MODE',
    'quorum, or lease, which relies on the speed of clocks; the same on all nodes',
  ),
  logLevel: everyday('text', 'LEVEL', 'debug, info, warn or error'),
  logFormat: everyday('text', 'FORMAT', 'json, text, or auto, which is text on a terminal'),
  logKeys: everyday(
    'text',
    'MODE',
    'what the log tells of a key: hide, prefix (up to its first colon) or show',
  ),
  'tls.cert': everyday('text', 'FILE', 'certificate of this node in PEM; with it, all listeners speak TLS'),
  'tls.key': everyday('text', 'FILE', 'its key'),
  'tls.ca': everyday('text', 'FILE', 'certificate of the CA that issued those of nodes and clients'),
  'tls.mode': everyday(
    'text',
    'MODE',
    'required, optional to accept connections without TLS, too, while a cluster changes to it, or off',
  ),
  'tls.clientAuth': everyday(
    'text',
    'WHETHER',
    'whether clients show a certificate: none, request or require; other nodes always do',
  ),
  'tls.grpc': tuning(
    'text',
    'TLS',
    'what the gRPC listener does otherwise: MODE[,clientAuth=…][,cert=FILE,key=FILE][,ca=FILE]',
  ),
  'tls.http': tuning('text', 'TLS', 'the same for the HTTP listener, such as off'),
  'tls.peer': tuning('text', 'TLS', 'the same for links between nodes'),
  'auth.adminPasswordFile': everyday(
    'text',
    'FILE',
    'a new cluster needs logins, and begins with the user admin and the password in this file',
  ),
  'auth.recovery': tuning(
    'boolean',
    'true|false',
    'for a lost password: clients on this machine may do everything, and allow lists are off',
  ),
  'audit.folder': tuning('text', 'DIR', 'folder of the audit trail (default: audit in the data directory)'),
  'audit.fileBytesMax': tuning('integer', 'BYTES', 'size at which a file of the audit trail is rotated'),
  'audit.filesKept': tuning('integer', 'COUNT', 'rotated files of each kind that are kept'),
  'tracing.endpoint': everyday(
    'text',
    'URL',
    'OpenTelemetry collector that gets traces by OTLP over HTTP, such as http://collector:4318',
  ),
  'tracing.headersFile': tuning(
    'text',
    'FILE',
    'headers for the collector, such as a token: a line NAME: VALUE for each',
  ),
  'tracing.sampleRatio': tuning(
    'number',
    'RATIO',
    'share of the requests without a traceparent that is traced',
  ),
  'tracing.requestsPerSecondMax': tuning(
    'integer',
    'COUNT',
    'requests of clients that this node traces in a second',
  ),
  'raft.tickMs': tuning('integer', 'MS', "length of a tick, Raft's unit of time"),
  'raft.electionTicks': tuning('integer', 'TICKS', 'ticks without a leader before an election'),
  'raft.heartbeatTicks': tuning('integer', 'TICKS', 'ticks between heartbeats'),
  'raft.preVote': tuning('boolean', 'true|false', 'ask before raising the term'),
  'raft.diskStallMs': tuning(
    'integer',
    'MS',
    'time limit of a log write, after which the node gives up its leaderships',
  ),
  'raft.clockDriftRatio': tuning(
    'number',
    'RATIO',
    'how much the speeds of two clocks may differ, for leases',
  ),
  'raft.quiesce': tuning('boolean', 'true|false', 'idle groups send no heartbeats of their own'),
  'log.sync': tuning('boolean', 'true|false', 'false is UNSAFE: a power loss destroys acknowledged writes'),
  'log.checkpointBytes': tuning('integer', 'BYTES', 'log bytes of a group after which a checkpoint is due'),
  'log.checkpointEntries': tuning(
    'integer',
    'COUNT',
    'log entries of a group after which a checkpoint is due, at the latest',
  ),
  'log.checkpointIntervalMs': tuning(
    'integer',
    'MS',
    'age of a checkpoint after which the next is due, if there were writes; 0: never',
  ),
  'log.bytesMax': tuning('integer', 'BYTES', 'log of a group that is kept for slow snapshot receivers'),
  'snapshot.bytesPerSecondMax': tuning(
    'integer',
    'BYTES',
    'rate limit for checkpoints to other nodes, and for those from them',
  ),
  'memory.max': everyday(
    'text',
    'SIZE',
    'memory for data on this node, or in all its processes together, such as 512mb or 2gb; 0: no limit (default: up to half of the machine; a sixth with --storage memory)',
  ),
  'memory.maxItems': everyday('integer', 'COUNT', 'number of items on this node; 0: no limit'),
  'feed.bytesMax': tuning('integer', 'BYTES', "memory of each shard's change feed; 0: none is kept"),
  'feed.eventsMax': tuning('integer', 'COUNT', "changes that each shard's feed keeps"),
  'disk.reserveRatio': tuning('number', 'RATIO', 'free share of the disk below which writes are refused'),
  'disk.reserveBytes': tuning('integer', 'BYTES', 'free bytes below which writes are refused'),
  'disk.ballastBytes': tuning('integer', 'BYTES', 'size of a file that is deleted when the disk is full'),
  'shutdown.timeoutMs': tuning(
    'integer',
    'MS',
    'time limit for stopping in order: leader transfers and open requests',
  ),
  'shutdown.waitForQuorum': tuning(
    'boolean',
    'true|false',
    'delay a shutdown, within its timeout, while a shard would lose its quorum',
  ),
  'limits.valueBytesMax': tuning('integer', 'BYTES', 'largest value'),
  'limits.commandBytesMax': tuning('integer', 'BYTES', 'all arguments of one command'),
  'limits.connectionsMax': tuning('integer', 'COUNT', 'client connections'),
  'limits.outputBytesMax': tuning('integer', 'BYTES', 'replies a client may leave unread'),
  'limits.outputSoftBytesMax': tuning(
    'integer',
    'BYTES',
    'replies a client may leave unread for ten seconds',
  ),
  'limits.inflightBytesMax': tuning('integer', 'BYTES', 'memory of commands that are not answered yet'),
  'limits.requestTimeoutMs': tuning('integer', 'MS', 'time limit of a request'),
  'limits.grpcConnectionsMax': tuning('integer', 'COUNT', 'gRPC connections, those of tools included'),
  'limits.grpcStreamsMax': tuning('integer', 'COUNT', 'open calls of one gRPC connection'),
  'limits.grpcMessageBytesMax': tuning('integer', 'BYTES', 'largest gRPC message, after decompression'),
};

export const SETTING_NAMES: readonly SettingName[] = Object.keys(SETTINGS) as SettingName[];

export function isSettingName(name: string): name is SettingName {
  return Object.hasOwn(SETTINGS, name);
}

/** `raft.tickMs` -> `raft-tick-ms`. */
function kebab(name: SettingName): string {
  return name.replaceAll('.', '-').replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
}

/** The flag without its dashes: `raft.tickMs` is given as `--raft-tick-ms`. */
export function flagOf(name: SettingName): string {
  return kebab(name);
}

export function environmentVariableOf(name: SettingName): string {
  return `QUORATE_${kebab(name).replaceAll('-', '_').toUpperCase()}`;
}
