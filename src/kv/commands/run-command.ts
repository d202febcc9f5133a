/** Runs any command of a shard's log: one by itself, or one that has other commands inside. */
import { isWriteOp, Op } from '../encoding/command-encoding.js';
import { runChanges } from '../feed/changes-command.js';
import type { CommandContext } from './command-context.js';
import { malformed } from './operands.js';
import { runRead } from './read-commands.js';
import { runEval } from './script-commands.js';
import { runTransaction } from './transaction-commands.js';
import { runWrite } from './write-commands.js';

/** The operands are next in `context.reader`. Outside the log only reads are allowed. */
export function runCommand(context: CommandContext, op: number, writesAllowed: boolean): void {
  if (op === Op.readTransaction) runTransaction(context, true);
  else if (op === Op.evalRead) runEval(context, true);
  else if (op === Op.changes && !writesAllowed) runChanges(context);
  else if (!isWriteOp(op)) runRead(context, op);
  else if (!writesAllowed) throw malformed(`op ${op} is no read`);
  else if (op === Op.transaction) runTransaction(context, false);
  else if (op === Op.eval) runEval(context, false);
  else runWrite(context, op);
}
