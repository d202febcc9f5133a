/**
 * The error messages for Redis clients, covering cluster failures and state machine errors. A missing entry is a
 * compile error.
 *
 * Clients act on the first word. They retry a command after Redis' `TRYAGAIN` and `CLUSTERDOWN`, so these codes are
 * used only when nothing was applied. No client recognizes `OUTCOMEUNKNOWN`, so no client retries a write that may have
 * been applied.
 */
import { ERROR_REASONS, type ErrorReason } from '../../../foundation/base/index.js';
import { KvError } from '../result.js';

export const FAILURE_TEXTS: Readonly<Record<ErrorReason, string>> = {
  OUTCOME_UNKNOWN: 'OUTCOMEUNKNOWN the command may or may not have been applied; read before repeating it',
  NOT_LEADER: 'CLUSTERDOWN the shard is changing its leader; nothing was applied',
  SHARD_NOT_LOCAL: 'CLUSTERDOWN this node does not serve the shard; nothing was applied',
  SHARD_LEADER_UNKNOWN: "CLUSTERDOWN the shard's leader was not reached in time; nothing was applied",
  STALE_MAP: 'CLUSTERDOWN the shard map has changed; nothing was applied',
  OVERLOADED: 'TRYAGAIN the node is overloaded; nothing was applied',
  OUT_OF_MEMORY: "OOM command not allowed when used memory > 'maxmemory'.",
  PREFIX_FULL:
    'OOM the prefix of the key has reached its memory limit (see quorate rules list); nothing was applied',
  SHARD_FULL:
    'OOM the shard has reached its size limit of 3.5 GiB and must be split (see quorate doctor); nothing was applied',
  MEMORY_SHARE_EXCEEDED:
    "OOM the request needs more than is left of its shard's share of the memory; nothing was applied. Retry in a few seconds, or raise memory.max",
  LOW_MEMORY:
    "OOM a node is near its container's memory limit; nothing was applied. Delete keys, or run quorate doctor for advice",
  DISK_FULL:
    'MISCONF the disk is nearly full, writes are rejected; nothing was applied. Free up disk space, or run quorate doctor for advice on disk.reserveBytes',
  DEADLINE_EXCEEDED: 'TRYAGAIN the command was not started in time; nothing was applied',
  TOO_MANY_HOPS: 'CLUSTERDOWN the shard has no stable leader; nothing was applied',
  INVALID_ARGUMENT: 'ERR invalid argument; nothing was applied',
  TOO_LARGE: 'ERR the command is too large; nothing was applied',
  NOT_INITIALIZED: 'CLUSTERDOWN the node is not part of a cluster yet; nothing was applied',
  ALREADY_INITIALIZED: 'ERR the cluster is already initialized; nothing was applied',
  WRONG_CLUSTER: 'CLUSTERDOWN the node belongs to another cluster; nothing was applied',
  REPLICA_REMOVED: 'CLUSTERDOWN the replica was removed from its shard; nothing was applied',
  SESSION_EXPIRED: 'ERR the session has expired; nothing was applied',
  STALE_COORDINATOR: 'CLUSTERDOWN the request came from a previous coordinator; nothing was applied',
  OLD_DATA_DIRECTORY: 'CLUSTERDOWN the node has an outdated data directory; nothing was applied',
  UNAVAILABLE: 'CLUSTERDOWN the shard is not available; nothing was applied',
  NOT_A_NUMBER: 'ERR value is not an integer or out of range',
  OVERFLOW: 'ERR increment or decrement would overflow',
  WRONG_TYPE: 'WRONGTYPE Operation against a key holding the wrong kind of value',
  TOO_STALE: 'TRYAGAIN the local replica is too far behind and cannot reach its leader; nothing was applied',
  UNSUPPORTED_VERSION: 'CLUSTERDOWN the node does not know the version of the cluster; nothing was applied',
  REJECTED: 'ERR the request is not allowed in the current state; nothing was applied',
  NODE_REMOVED: 'CLUSTERDOWN the node was removed from the cluster; nothing was applied',
  TARGET_TOO_SLOW: 'TRYAGAIN the replica is too far behind; nothing was applied',
  RESTORING: 'LOADING the cluster is being restored from a backup; nothing was applied',
  LOADING: 'LOADING the dataset is being loaded into memory; nothing was applied',
  BAD_BACKUP: 'ERR the backup is corrupt; nothing was applied',
  UNAUTHENTICATED: 'NOAUTH the client has not logged in; nothing was applied',
  PERMISSION_DENIED: 'NOPERM the user does not have permission for this request; nothing was applied',
  NOT_APPLIED: 'TRYAGAIN the write did not run; nothing was applied',
  SEVERAL_SHARDS: 'ERR a write in a session needs its keys in one shard; nothing was applied',
  INCOMPLETE: 'OUTCOMEUNKNOWN the command was applied, but its reply was lost',
  SESSIONS_FULL: 'TRYAGAIN the shard has reached its limit of session writes; nothing was applied',
  QUOTA_EXCEEDED: 'TRYAGAIN the user has exceeded a quota; nothing was applied',
  READ_ONLY: 'READONLY the cluster is read-only; nothing was applied',
  INTERNAL: 'OUTCOMEUNKNOWN internal error; the command may or may not have been applied',
};

const PARTLY_APPLIED = 'OUTCOMEUNKNOWN the command was only partially applied';

/** The detail of an unknown outcome, if only some shards applied a command. `why` is the others' error. */
export function partlyAppliedText(why: string): string {
  return `${PARTLY_APPLIED}: ${why.replace('; nothing was applied', '')}`;
}

/** Redis' text for a value that would grow beyond the limit. */
export const STRING_TOO_LONG = 'ERR string exceeds maximum allowed size (proto-max-bulk-len)';

export const KV_ERROR_TEXTS: Readonly<Record<KvError, string>> = {
  [KvError.other]: 'ERR the command was rejected',
  [KvError.stringTooLong]: STRING_TOO_LONG,
  [KvError.keyExists]: 'BUSYKEY Target key name already exists.',
  [KvError.notInteger]: 'ERR value is not an integer or out of range',
  [KvError.overflow]: 'ERR increment or decrement would overflow',
  [KvError.wrongType]: 'WRONGTYPE Operation against a key holding the wrong kind of value',
  [KvError.malformed]: 'ERR malformed command',
  [KvError.notFloat]: 'ERR value is not a valid float',
  [KvError.infinite]: 'ERR increment would produce NaN or Infinity',
  [KvError.sessionExpired]: FAILURE_TEXTS.SESSION_EXPIRED,
  [KvError.sessionsFull]: FAILURE_TEXTS.SESSIONS_FULL,
  [KvError.sequenceAcknowledged]: FAILURE_TEXTS.OUTCOME_UNKNOWN,
  [KvError.replyDropped]: 'OUTCOMEUNKNOWN the command was applied, but its reply was lost',
  [KvError.repliesFull]: FAILURE_TEXTS.SESSIONS_FULL,
  [KvError.popsFull]: FAILURE_TEXTS.SESSIONS_FULL,
  [KvError.notApplied]: FAILURE_TEXTS.UNAVAILABLE,
  [KvError.fenced]: FAILURE_TEXTS.UNAVAILABLE,
  [KvError.connectionEnded]: "TRYAGAIN the connection's session has expired; nothing was applied",
  [KvError.notStored]: FAILURE_TEXTS.SESSIONS_FULL,
  [KvError.notResent]:
    'TRYAGAIN the command was interrupted, and later commands of the connection may have run; nothing was applied',
  [KvError.severalShards]:
    'CROSSSLOT the keys have just moved to different shards; nothing was applied. Give them a common hash tag, or see: quorate place --help',
  [KvError.othersWaiting]: FAILURE_TEXTS.UNAVAILABLE,
  [KvError.locked]:
    'TRYAGAIN a key is locked by a transaction across shards; nothing was applied. If this persists, run: quorate doctor',
  [KvError.tooLargeAcrossShards]:
    'CROSSSLOT the keys are in several shards, and are too many or too large: at most 16 MiB of values can be transferred between shards. ' +
    'Nothing was applied. Give the keys a common hash tag, or see: quorate place --help',
  [KvError.watchLost]: watchLostText('the shard lost writes, or the watch could not be renewed in time'),
  [KvError.markersFull]:
    'TRYAGAIN clients are watching too many missing keys and streams in this shard; watch fewer keys at a time',
  [KvError.transactionsFull]:
    'TRYAGAIN the shard has too many unfinished transactions across shards; nothing was applied',
  [KvError.notServedYet]:
    'TRYAGAIN the cluster is being upgraded, and does not serve this command yet; nothing was applied',
  [KvError.noSuchKey]: 'ERR no such key',
  [KvError.tooMuchWork]:
    'ERR the request exceeded its work budget; nothing was applied. Split it into smaller scripts or transactions, or raise work.stepsMax or work.stepsPerElement',
  [KvError.tooMuchMemory]:
    'ERR the request exceeded its memory budget; nothing was applied. Split it into smaller scripts or transactions, or raise work.memoryMax',
  [KvError.luaValueTooLarge]:
    'ERR a Lua string or table is too large; nothing was applied. Process the data in smaller parts',
  [KvError.shardBusy]: 'TRYAGAIN the shard is busy with long scripts or transactions; nothing was applied',
  [KvError.valueTooLong]: 'ERR the values are too long for this command',
  [KvError.scriptMissing]: 'TRYAGAIN the shard no longer has the script; nothing was applied',
  [KvError.transactionTooLarge]:
    'ERR the replies of the transaction are larger than this server allows; nothing was applied. Read less in one transaction',
  [KvError.outOfMemory]: FAILURE_TEXTS.OUT_OF_MEMORY,
  [KvError.shardFull]: FAILURE_TEXTS.SHARD_FULL,
  [KvError.shareExceeded]: FAILURE_TEXTS.MEMORY_SHARE_EXCEEDED,
  [KvError.leasesFull]:
    "OOM locks and other leases take half of the shard's part of the cache; nothing was applied. Give their prefix a rule with --max-memory",
  [KvError.resultsFull]:
    'OOM the results of idempotent calls have no more room in the cache; nothing was applied. Shorten their ttl, add memory, or give their prefix a rule with --max-memory and --evict never',
  [KvError.lowMemory]: FAILURE_TEXTS.LOW_MEMORY,
  [KvError.prefixFull]: FAILURE_TEXTS.PREFIX_FULL,
  [KvError.readOnly]: FAILURE_TEXTS.READ_ONLY,
  [KvError.skipped]:
    'ERR the command hit a bug in the server and was skipped by an operator; nothing was applied',
  [KvError.idleTimeNotMeasured]:
    'ERR in a request that may write, only the declared keys of a script have idle times',
  [KvError.frequencyNotCounted]:
    'ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching ' +
    'between policies at runtime LRU and LFU data will take some time to adjust.',
  [KvError.tooLarge]: 'ERR the value or the reply is larger than this server allows; nothing was applied',
};

/** The errors of SESSION BEGIN and SESSION END, if the shards don't confirm them. */
export const RESUME_ERROR_TEXTS = {
  ended:
    'OUTCOMEUNKNOWN the session has expired or ended, or was already resumed; its unanswered commands may or may not have run',
  unavailable: 'TRYAGAIN the node could not reach every shard, or a shard has too many sessions',
} as const;

export const NO_SCRIPT = 'NOSCRIPT No matching script. Please use EVAL.';

const MGET_TOO_LARGE =
  'ERR the reply is larger than this server allows; nothing was applied. Read fewer keys at a time';

/** The message for a state machine error (`KvError`) returned by the command `name`. */
export function kvErrorText(error: number, name: string): string {
  // Clients respond to this error by sending the script's text.
  if (error === KvError.scriptMissing && name.startsWith('evalsha')) return NO_SCRIPT;
  if (error === KvError.tooLarge && name === 'mget') return MGET_TOO_LARGE;
  return KV_ERROR_TEXTS[error as KvError] ?? `ERR rejected with unknown error ${error}`;
}

/** Says why a command was rejected, if only the reason is known. Unlike Redis' texts, it doesn't start with a code. */
export function causeText(reason: ErrorReason): string {
  if (reason === 'OUT_OF_MEMORY')
    return 'the memory is full. Delete keys, or run quorate doctor for advice on memory.max and eviction';
  return FAILURE_TEXTS[reason].replace(/^\w+ |; nothing was applied/g, '');
}

/** The message for a failure. `detail` is human-readable, and may be empty. */
export function failureText(reason: ErrorReason, detail: string): string {
  if (detail.startsWith(PARTLY_APPLIED)) return detail;
  const text = FAILURE_TEXTS[reason];
  // Clients match the full text of the out-of-memory error.
  if (detail === '' || reason === 'OUT_OF_MEMORY' || detail === causeText(reason)) return text;
  return `${text} (${detail})`;
}

/**
 * Chooses which of a command's two failures to report. An unknown outcome is worse than a command that definitely
 * wasn't applied.
 */
export function worseFailure(a: ErrorReason, b: ErrorReason): ErrorReason {
  return rank(b) > rank(a) ? b : a;
}

function rank(reason: ErrorReason): number {
  if (reason === 'OUTCOME_UNKNOWN') return 2;
  return ERROR_REASONS[reason].definite ? 0 : 1;
}

/** The reply to EXEC if it can't be known whether a watched key has changed. Nil would say that one has. */
export function watchLostText(reason: string): string {
  return `EXECABORT Transaction discarded because ${reason}, so the watched keys could not be checked. Nothing was applied; start again with WATCH`;
}
