/**
 * `npm run sim -- --raft-trace FILE [--seed N] [--events N] [--no-prevote] [--basic]` writes one group's trace for a
 * model check, instead of running simulations.
 *
 * etcd's TLA+ specification has no PreVote, read confirmations or leader transfers. A full trace also differs from it in
 * five ways, which `--basic` avoids:
 * - It has joint configurations, and etcd's trace reader supports only single changes.
 * - An append that spans the receiver's commit index is accepted. In the model, the receiver only reports that index.
 * - The reply to a snapshot is an ordinary `MsgAppResp`. The model expects a subtype that its reader never produces.
 * - A leader may send one last heartbeat to a removed replica.
 * - A configuration is durable as soon as it is applied, and in the model only at the next Ready.
 */
import { randomInt } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { parseArgs } from 'node:util';
import { checkTrace } from './check-trace.js';
import { traceRun } from './trace-run.js';

const EVENTS_DEFAULT = 400;

/** Returns the exit code, or null if no trace was requested. */
export function traceCommand(args: readonly string[]): number | null {
  if (!args.some((arg) => arg === '--raft-trace' || arg.startsWith('--raft-trace='))) return null;
  try {
    const { values } = parseArgs({
      args: [...args],
      options: {
        'raft-trace': { type: 'string' },
        'no-prevote': { type: 'boolean' },
        basic: { type: 'boolean' },
        events: { type: 'string' },
        seed: { type: 'string' },
      },
    });
    const seed = whole('--seed', values.seed, randomInt(2 ** 31), 0);
    const events = whole('--events', values.events, EVENTS_DEFAULT, 1);
    const isBasic = values.basic === true;
    const preVote = values['no-prevote'] !== true && !isBasic;
    const file = values['raft-trace'] ?? '';
    if (file === '') throw new Error('--raft-trace: expected a file');
    console.log(`seed: ${seed}`);
    const lines = traceRun({ seed, preVote, isBasic, events });
    // With PreVote, a run takes steps that the model and its check don't cover.
    if (!preVote) checkTrace(lines);
    writeFileSync(file, `${lines.join('\n')}\n`);
    console.log(`${lines.length} events of one group written to ${file}`);
    return 0;
  } catch (error) {
    console.error(`sim: ${(error as Error).message}`);
    return (error as Error).name === 'TraceViolation' ? 1 : 2;
  }
}

function whole(name: string, text: string | undefined, otherwise: number, min: number): number {
  if (text === undefined) return otherwise;
  const value = Number(text);
  if (text.trim() === '' || !Number.isSafeInteger(value) || value < min) {
    throw new Error(`${name}: expected a whole number from ${min}, not ${text}`);
  }
  return value;
}
