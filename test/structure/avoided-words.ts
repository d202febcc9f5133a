/**
 * Words that the sources avoid, each with the standard term to use instead. `checks/shape.ts` reads this list. A word
 * is forbidden only where it can't mean anything else: a comment may mention room in memory, but no file may be named
 * `room.ts`.
 */
export type Place = 'identifiers' | 'file names' | 'comments';

export interface AvoidedWord {
  readonly instead: string;
  readonly forbiddenIn: readonly Place[];
}

const FILES: readonly Place[] = ['file names'];
const NAMES: readonly Place[] = ['identifiers', 'file names'];
const EVERYWHERE: readonly Place[] = ['identifiers', 'file names', 'comments'];
const COMMENTS: readonly Place[] = ['comments'];

/** Keyed by the word in lowercase and singular. The words of a phrase are separated by spaces. */
export const AVOIDED_WORDS: Readonly<Record<string, AvoidedWord>> = {
  // Other systems' words.
  region: { instead: 'shard', forbiddenIn: NAMES },
  slave: { instead: 'follower', forbiddenIn: NAMES },
  master: { instead: 'leader', forbiddenIn: NAMES },
  whitelist: { instead: 'allowed', forbiddenIn: NAMES },
  blacklist: { instead: 'refused', forbiddenIn: NAMES },

  // Raft and replicas.
  heir: { instead: 'transferee, or transfer candidate', forbiddenIn: EVERYWHERE },
  quietness: { instead: 'quiescence', forbiddenIn: EVERYWHERE },
  seat: { instead: 'placement, of a replica', forbiddenIn: NAMES },
  succession: { instead: 'replica replacement', forbiddenIn: NAMES },
  'group 0': { instead: 'the meta group', forbiddenIn: COMMENTS },
  "coordinator's group": { instead: 'the meta group', forbiddenIn: COMMENTS },

  // Reads and writes.
  room: { instead: 'write admission', forbiddenIn: FILES },
  desk: { instead: 'queue, or subscriptions', forbiddenIn: EVERYWHERE },
  'read way': { instead: 'ReadIndexSource', forbiddenIn: NAMES },
  freshness: { instead: 'consistency', forbiddenIn: NAMES },
  manner: { instead: 'policy, or ranking parameters', forbiddenIn: NAMES },
  strange: { instead: 'wrong (`WrongShardError`), or unknown', forbiddenIn: NAMES },
  twin: { instead: 'replica reads', forbiddenIn: NAMES },
  lane: { instead: 'connection queue, or shard queue', forbiddenIn: FILES },
  detour: { instead: 'hold queue', forbiddenIn: NAMES },
  ticket: { instead: 'waiter', forbiddenIn: NAMES },
  refusal: { instead: 'rejection, or error', forbiddenIn: NAMES },
  unanswered: { instead: 'pending', forbiddenIn: NAMES },
  unsettled: { instead: 'unacknowledged', forbiddenIn: NAMES },
  'put back': { instead: 'requeue', forbiddenIn: NAMES },
  'route tag': { instead: 'routing epoch', forbiddenIn: NAMES },

  // Replies. (A receipt is the number by which a publisher asks how many clients got its message.)
  'kept reply': { instead: 'stored reply', forbiddenIn: EVERYWHERE },
  'kept replies': { instead: 'stored replies', forbiddenIn: EVERYWHERE },
  'stored receipt': { instead: 'stored reply', forbiddenIn: EVERYWHERE },
  'session receipt': { instead: 'stored reply', forbiddenIn: EVERYWHERE },
  'postponed read': { instead: 'read to repeat', forbiddenIn: EVERYWHERE },
  'resent read': { instead: 'repeated read', forbiddenIn: NAMES },
  resendable: { instead: 'repeatable', forbiddenIn: EVERYWHERE },
  'stream chunk': { instead: 'slice', forbiddenIn: EVERYWHERE },
  'stream piece': { instead: 'slice', forbiddenIn: EVERYWHERE },

  // Slot migrations and transactions.
  'hand over': { instead: 'slot migration', forbiddenIn: NAMES },
  handover: { instead: 'slot migration', forbiddenIn: NAMES },
  'handed over': { instead: 'migrated', forbiddenIn: NAMES },
  stray: { instead: 'orphaned key', forbiddenIn: NAMES },
  tally: { instead: 'counts, or checksum', forbiddenIn: NAMES },
  guest: { instead: 'remote key', forbiddenIn: NAMES },

  // Nodes.
  neighbour: { instead: 'heartbeat peer', forbiddenIn: FILES },
  clockwork: { instead: 'tick scheduler', forbiddenIn: EVERYWHERE },
  wish: { instead: 'admin request', forbiddenIn: NAMES },
  intention: { instead: 'planner', forbiddenIn: NAMES },
  absence: { instead: 'dead node, or down time', forbiddenIn: FILES },
  unsteady: { instead: 'flapping', forbiddenIn: FILES },
  departure: { instead: 'graceful shutdown', forbiddenIn: NAMES },
  door: { instead: 'listener', forbiddenIn: NAMES },
  hearing: { instead: 'reachability', forbiddenIn: NAMES },
  gentle: { instead: 'throttled', forbiddenIn: NAMES },
  deadly: { instead: 'crash loop', forbiddenIn: NAMES },

  // Arguments: `Options` for values, `Deps` for collaborators.
  surrounding: { instead: 'deps', forbiddenIn: NAMES },
  seam: { instead: 'deps', forbiddenIn: NAMES },
  world: { instead: 'deps, or ports', forbiddenIn: NAMES },
  tool: { instead: 'deps', forbiddenIn: ['identifiers'] },
  care: { instead: 'confirm options', forbiddenIn: NAMES },
  person: { instead: 'tty', forbiddenIn: NAMES },
  complain: { instead: 'stderr, or report', forbiddenIn: NAMES },

  // Vague words: name the node, replica or client instead.
  whoever: { instead: 'the node, the replica or the client that …', forbiddenIn: COMMENTS },
  'of whom': { instead: 'the name of the node, replica or client', forbiddenIn: COMMENTS },
  'what is owed': { instead: 'the replies that were not sent yet', forbiddenIn: COMMENTS },
};

/**
 * Identifiers that another system defines, by the file that uses them. They are exempt, because only that system's
 * spelling works. Never reword such a name, or an error code, flag or protocol word in a string.
 */
export const OUTSIDE_NAMES: Readonly<Record<string, readonly string[]>> = {
  'adapters/disk/backup/s3-client.ts': ['region'],
};

/**
 * Stilted phrases and British spellings, each with its replacement. `plain-english.test.ts` looks for them in the docs, and in the
 * messages and comments of shipped code.
 */
export const AVOIDED_PHRASES: Readonly<Record<string, string>> = {
  'all the same': 'anyway, or still',
  anew: 'again, or from scratch',
  'as things stand': 'in the current state',
  'at hand': 'current',
  'for ever': 'forever',
  'for good': 'permanently',
  'for want of': 'because … is missing or full',
  'found a cluster': 'create a cluster',
  founding: 'creating, or bootstrap',
  founds: 'creates',
  'goes on behind': 'resumes after',
  'in force': 'in effect, or active',
  'is no number': "isn't a number",
  'is no string': "isn't a string",
  'is taken to': 'is assumed to',
  mend: 'fix',
  mends: 'fixes',
  'orderly stop': 'graceful shutdown',
  'stand still': 'are paused',
  'stands still': 'is paused',
  'stop in order': 'shut down gracefully',
  'stops in order': 'shuts down gracefully',
  'to and fro': 'back and forth',
  'under way': 'in flight, or in progress',
  'would else': 'would otherwise',

  behaviour: 'behavior',
  catalogue: 'catalog',
  colour: 'color',
  initialised: 'initialized',
  licence: 'license',
  neighbour: 'neighbor',
  neighbours: 'neighbors',
  recognise: 'recognize',
};
