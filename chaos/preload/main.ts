/**
 * What the harness has each server load before its first line (`node --import`): the process sees its disk and its wall
 * clock through this module from then on, as well or as ailing as the harness says
 * (docs/decisions/0020-hurting-a-shipped-server.md). The server itself knows nothing of it.
 */
import fs from 'node:fs';
import { createRequire } from 'node:module';
import net from 'node:net';

import { readAilments } from '../cluster/ailments.js';
import { DurableNotes } from '../cluster/durable-notes.js';
import { ailingDate } from './ailing-clock.js';
import { AilingDisk, type Level } from './ailing-disk.js';
import { evictionNotes } from './eviction-notes.js';
import { callFrom } from './own-address.js';

const LOOK_MS = 20;

const [, program = ''] = process.argv;
const { CHAOS_DATA: data, CHAOS_ADDRESS: address } = process.env;
if (data === undefined || address === undefined)
  throw new Error(
    'CHAOS_DATA has to name the data directory of the server, CHAOS_ADDRESS what it calls from',
  );

let ailments = readAilments(data);
setInterval(() => (ailments = readAilments(data)), LOOK_MS).unref();

const disk = new AilingDisk(data, new DurableNotes(data), () => ailments);
// The very copy that the program will load.
const { ClassicLevel } = createRequire(program)('classic-level') as { ClassicLevel: { prototype: Level } };
disk.hurtStores(ClassicLevel.prototype);
disk.hurtFiles(fs);
globalThis.Date = ailingDate(Date, () => ailments);
callFrom(address, net.Socket.prototype);
// Called by builds that tell what they evict, and by no other.
Object.assign(globalThis, { noteEvictions: evictionNotes(data) });
