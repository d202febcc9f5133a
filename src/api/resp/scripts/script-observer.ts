/** Shows the commands of scripts to MONITOR. */
import type { ClusterDirectory } from '../../../gateway/index.js';
import type { ScriptObserver } from '../../../kv/index.js';
import type { MonitorFeed } from '../monitor-feed.js';
import { quotedArguments } from '../statistics/shown-arguments.js';

/** The time that formatting a line takes, in steps of the work budget. */
const LINE_STEPS = 500;
const STEPS_PER_CHARACTER = 5;

export function createScriptObserver(monitors: MonitorFeed, directory: ClusterDirectory): ScriptObserver {
  return (args, database, slot, isReplicated) => {
    if (!monitors.takesMore) return 0;
    // Every replica runs a script from the log, and only the leader reports it.
    if (isReplicated) {
      const shard = directory.map().shardIdOfSlot(slot);
      if (shard < 0 || directory.leaderOf(shard) !== directory.nodeId) return 0;
    }
    const text = quotedArguments(args);
    monitors.onCommandInApply(`${database} lua`, text);
    return LINE_STEPS + STEPS_PER_CHARACTER * text.length;
  };
}
