/** Changes to the files of a simulated machine that is down. */
import { crc32 } from '../../../src/adapters/hashes.js';
import { MetricsRegistry, Prng } from '../../../src/foundation/base/index.js';
import { recoverMeta, type MetaRecovery } from '../../../src/cluster/replicas/index.js';
import { openLogStore, type LogStore } from '../../../src/replication/storage/index.js';
import { encryptionWith } from '../../support/encryption.js';
import type { PlainWorld } from './plain-world.js';
import type { Machine } from '../world/cluster.js';
import { SIM_LOG_SIZES } from '../world/disk.js';
import { NodeTimers, plainCompressor, SeededEntropy } from '../world/ports.js';

/** Applies `quorate recover-meta` to the files of a machine that is down. */
export function recoverMetaOf(
  world: PlainWorld,
  machine: Machine,
  isDry = false,
  seed = machine.nodeId,
): MetaRecovery | string {
  const owner = world.loop.owner();
  let outcome: MetaRecovery | string = 'no answer';
  const ports = {
    clock: machine.clock,
    timers: new NodeTimers(world.loop, owner, machine.clock, 'recovery'),
    logger: machine.log.logger(),
    metrics: new MetricsRegistry(),
    openStore: machine.disk.openStore(owner),
    logSizes: SIM_LOG_SIZES,
    files: machine.disk.files(owner),
    crc32,
    entropy: new SeededEntropy(new Prng(seed)),
    compressor: plainCompressor,
    authenticator: null,
    controlClient: world.network.control(owner).client,
  };
  const encryption = encryptionWith(machine.masterKeys, ports.timers);
  recoverMeta({ ...ports, encryption }, machine.settings.data, isDry, (error, recovery) => {
    outcome = recovery ?? error?.message ?? '';
  });
  world.run(8_000);
  world.loop.kill(owner);
  return outcome;
}

/** Simulates lost writes in one group, which the node detects at its next start. */
export function makeSuspect(world: PlainWorld, machine: Machine, group: number): void {
  editLog(world, machine, (store) => store.saveSuspect(group, 'a test says so'));
}

/** Cuts the machine's power, and changes its log. */
export function editLog(world: PlainWorld, machine: Machine, edit: (store: LogStore) => void): void {
  world.cluster.crash(machine, 'power');
  const owner = world.loop.owner();
  const ports = {
    clock: machine.clock,
    timers: new NodeTimers(world.loop, owner, machine.clock, 'damage'),
    logger: machine.log.logger(),
    metrics: new MetricsRegistry(),
    openStore: machine.disk.openStore(owner),
    logSizes: SIM_LOG_SIZES,
    files: machine.disk.files(owner),
    crc32,
    entropy: new SeededEntropy(new Prng(machine.nodeId)),
  };
  const directory = machine.settings.data;
  let isDone = false;
  openLogStore({ ...ports, directory, sync: true }, (_, store) => {
    if (store !== null) edit(store);
    store?.flush(() => store.close(() => (isDone = true)));
  });
  world.until('damaged', 5_000, () => (isDone ? null : 'not written'));
  world.loop.kill(owner);
}
