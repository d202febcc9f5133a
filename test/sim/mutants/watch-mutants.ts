/** Mutants that each make EXEC run after a watched key has changed, or not run although none has. */
import type { Mutant } from './mutant.js';

const arena = { kind: 'watch' } as const;

export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    name: 'markers-not-migrated',
    rule: 'a marker moves with its key',
    arena,
    file: 'src/shard/kv/state/key-sender.ts',
    find: 'if (shard.slotMigration.isSealed) this.sendMarkers();',
    replace: '',
  },
  {
    name: 'migration-clears-markers',
    rule: 'a marker stays set when its key moves',
    arena,
    file: 'src/shard/kv/requests/slot-migration-commands.ts',
    find: 'owner, isSet, state.timestampMs + MARKER_LEASE_MS',
    replace: 'owner, false, state.timestampMs + MARKER_LEASE_MS',
  },
  {
    name: 'rollback-keeps-markers-set',
    rule: "a write that is rolled back doesn't abort a WATCH",
    arena,
    file: 'src/shard/kv/state/shard-state.ts',
    find: 'this.work.spend(this.watches.onRollBack(lastVersion));',
    replace: '',
  },
  {
    name: 'proxy-forgets-watch',
    rule: 'a watch moves with its connection',
    arena,
    file: 'src/proxy/connection-state.ts',
    find: 'else if (kind === Kind.watch) this.addWatch(bytes, start, end);',
    replace: '',
  },
];
