/**
 * Shows the commands of scripts to MONITOR. This runs inside apply, and only on some replicas, so it must not change
 * anything that a script can see or is charged for.
 */
import type { ScriptArguments, ScriptCall } from '../../../kv/index.js';
import type { ClusterDirectory } from '../../../gateway/index.js';
import type { MonitorFeed } from '../statistics/monitor-feed.js';
import { quotedArguments } from '../statistics/shown-arguments.js';

/** The time that formatting a line takes, in steps of the work budget. */
const LINE_STEPS = 500;
const STEPS_PER_CHARACTER = 5;

/** Gets each command that a script is about to run. */
export type ScriptObserver = (script: ScriptCall, database: number, args: ScriptArguments) => void;

export function createScriptObserver(monitors: MonitorFeed, directory: ClusterDirectory): ScriptObserver {
  return (script, database, args) => {
    if (!monitors.takesMore) return;
    // Every replica runs a script from the log, and only the leader reports it.
    if (script.isReplicated) {
      const shard = directory.map().shardIdOfSlot(script.firstSlot);
      if (shard < 0 || directory.leaderOf(shard) !== directory.nodeId) return;
    }
    const text = quotedArguments(args);
    script.budget.shortenSlice(LINE_STEPS + STEPS_PER_CHARACTER * text.length);
    monitors.onCommandInApply(`${database} lua`, text);
  };
}
