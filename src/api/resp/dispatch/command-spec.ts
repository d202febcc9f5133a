/** One row of the command table: what COMMAND says of a command, how it is routed and counted, and what runs it. */
import type { CacheUse } from '../../front-end-metrics.js';
import type { Arguments, KeyPositions } from '../protocol/parser.js';
import type { Shape } from '../protocol/result-encoder.js';
import type { CommandContext, CommandServer } from './command-context.js';

export interface CommandSpec {
  /** In lower case. */
  readonly name: string;
  /** Number of arguments with the name, as Redis counts: exactly n, or -n for at least n. */
  readonly arity: number;
  /** Redis' flags. `readonly` or `write` stands on every command that touches keys; routing and retries depend on them. */
  readonly flags: readonly string[];
  readonly keys: KeyPositions;
  /** The group in Redis' documentation. */
  readonly group:
    | 'string'
    | 'bitmap'
    | 'generic'
    | 'server'
    | 'connection'
    | 'transactions'
    | 'scripting'
    | 'cluster'
    | 'pubsub';
  /** The version of Redis that introduced it. */
  readonly since: string;
  readonly complexity: string;
  readonly summary: string;
  /** How a shard's result becomes a reply. */
  readonly shape: Shape;
  readonly cache: CacheUse;
  /** The reply contains values of keys, and so may be large. */
  readonly returnsValues?: true;
  /** A reply that is too large to be kept is read and sent in pages (multi-shard/paged-mget.ts). */
  readonly canBePaged?: true;
  /** Runs at once between MULTI and EXEC; all other commands are queued there. */
  readonly runsInTransaction?: true;
  /** Changes what the next commands of its connection mean, so that EXEC runs it in its place (SELECT). */
  readonly selectsDatabase?: true;
  /** Reads or changes which scripts the node knows, as EVAL and EVALSHA do. So EXEC runs it in its place, too (SCRIPT). */
  readonly usesScriptStore?: true;
  /** Runs other commands, which may write, though its own flags don't say so. */
  readonly runsCommands?: true;
  /** May run while a client of RESP2 has subscriptions. */
  readonly runsWhenSubscribed?: true;
  /** The command came with cluster version `TRANSACTIONS_SINCE`, and is refused until the whole cluster knows it. */
  readonly isNew?: true;
  /** The subcommands that are served, for COMMAND. */
  readonly subcommands?: readonly { readonly name: string; readonly arity: number }[];
  /**
   * For a command that may have to ask other nodes before it runs. Returns true if it can run now. Else it and the commands
   * behind it wait until `done` was called, which never happens inside this call.
   */
  readonly prepare?: (server: CommandServer, args: Arguments, done: () => void) => boolean;
  readonly run: (c: CommandContext) => void;
}
