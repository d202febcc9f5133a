/** Mutants that each let requests share a time or random numbers. */
import type { Mutant } from './mutant.js';

const ARENA = { kind: 'scripts' } as const;

export const SCRIPT_MUTANTS: readonly Mutant[] = [
  {
    name: 'time-of-the-entry',
    rule: 'every script gets its own time',
    arena: ARENA,
    file: 'src/shard/kv/scripts/script-host.ts',
    find: '({ out }, _args, { timeUs }) => {',
    replace: '({ out, wallMs }) => {\n  const timeUs = 1000 * Math.floor(wallMs);',
  },
  {
    name: 'seed-of-the-last-write',
    rule: 'every script gets its own random numbers',
    arena: ARENA,
    file: 'src/shard/kv/scripts/script-host.ts',
    find: 'seedOf(this.timeUs, this.context.request.salt)',
    replace: 'seedOf(this.context.state.timestampMs, this.context.state.lastVersion)',
  },
  {
    name: 'members-of-the-last-write',
    rule: 'every request picks its own random members',
    arena: ARENA,
    file: 'src/shard/kv/commands/command-context.ts',
    find: 'seedOf(this.clock.tick(this.wallMs), this.request.salt)',
    replace: 'seedOf(this.state.timestampMs, this.state.lastVersion)',
  },
  {
    name: 'time-read-outside-the-log',
    rule: "a read-only script's time is in order with the times of writes",
    arena: ARENA,
    file: 'src/server/api/resp/commands/script-commands.ts',
    find: 'if (script.namesTime) ',
    replace: 'if (false) ',
  },
];
