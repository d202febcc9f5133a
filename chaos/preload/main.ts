/**
 * The module that the harness preloads into each server (`node --import`). It intercepts the process's disk and wall
 * clock and injects the faults that the harness requests (docs/internals/testing.md#how-faults-are-injected). The
 * server's own code isn't aware of it.
 *
 * It leaves V8's settings alone, so a restarted node pays for the optimizing compiler as it does in production.
 */
import fs from 'node:fs';
import { createRequire } from 'node:module';
import net from 'node:net';

import { readNodeFaults } from '../cluster/node-faults.js';
import { DurableNotes } from '../cluster/durable-notes.js';
import { faultyDate } from './faulty-clock.js';
import { FaultyDisk, type Level } from './faulty-disk.js';
import { evictionNotes } from './eviction-notes.js';
import { callFrom } from './own-address.js';

const POLL_MS = 20;

const [, program = ''] = process.argv;
const { CHAOS_DATA: data, CHAOS_ADDRESS: address } = process.env;
if (data === undefined || address === undefined)
  throw new Error(
    'set CHAOS_DATA to the data directory, and CHAOS_ADDRESS to the source address for outgoing connections',
  );

let faults = readNodeFaults(data);
setInterval(() => (faults = readNodeFaults(data)), POLL_MS).unref();

const disk = new FaultyDisk(data, new DurableNotes(data), () => faults);
// This must be the same copy of classic-level that the program will load.
const { ClassicLevel } = createRequire(program)('classic-level') as { ClassicLevel: { prototype: Level } };
disk.interceptStores(ClassicLevel.prototype);
disk.interceptFiles(fs);
globalThis.Date = faultyDate(Date, () => faults);
callFrom(address, net.Socket.prototype);
// Only called by builds that report their evictions.
Object.assign(globalThis, { noteEviction: evictionNotes(data) });
