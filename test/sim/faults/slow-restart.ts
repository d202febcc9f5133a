/** Makes a restart last, by holding back the disk reads of one phase of the load (docs/design/storage.md#restarts). */
import type { Machine } from '../world/cluster.js';
import type { PlainWorld } from '../worlds/plain-world.js';

export const LOAD_PHASES = ['reading', 'replaying'] as const;
type Phase = (typeof LOAD_PHASES)[number];

/** Restarts the machines, and keeps them in this phase until the returned function is called. */
export function restartSlowly(world: PlainWorld, machines: readonly Machine[], phase: Phase): () => void {
  const held: (() => void)[] = [];
  for (const machine of machines) {
    const { disk } = machine;
    world.cluster.crash(machine, 'kill');
    disk.hold = (what, resume) => {
      const pattern = phase === 'reading' ? /^read .*\/g[1-9]\d*\/.*\.ckpt / : /^scan .*entries/;
      // The log is also scanned before the node knows that it is a member.
      const isHeld =
        pattern.test(what) &&
        world.cluster.status(machine)?.replicas.some(({ group }) => phase === 'reading' || group > 0) ===
          true;
      if (isHeld) held.push(resume);
      return isHeld;
    };
    world.cluster.start(machine);
  }
  world.run(4000);
  return () => {
    for (const { disk } of machines) disk.hold = null;
    for (const resume of held) resume();
    world.until('ready', 30_000, () => (world.cluster.ready ? null : 'not ready'));
  };
}
