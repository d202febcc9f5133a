/** What a power cut leaves of a node's files, according to its process's notes. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import { cutPower, DurableNotes } from '../../../chaos/cluster/durable-notes.js';

let directory: string;
let data: string;

beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-notes-'));
  data = path.join(directory, 'n1');
  mkdirSync(`${data}/log/state`, { recursive: true });
  mkdirSync(`${data}/log/entries-000001`);
});
afterEach(() => rmSync(directory, { recursive: true }));

function written(name: string, text: string): string {
  writeFileSync(`${data}/${name}`, text);
  return `${data}/${name}`;
}

const nothing = (): number => 0;
const left = (name: string): string => readFileSync(`${data}/${name}`, 'utf8');

describe('a power cut', () => {
  it('leaves only the fsynced part of a file', () => {
    const notes = new DurableNotes(data);
    notes.note(written('log/state/000003.log', 'synced, not synced'), 6);
    notes.note(written('WATERMARK', 'whole'), 5);
    notes.close();
    expect(cutPower(data, nothing)).toEqual(new Map([[`${data}/log/state/000003.log`, 12]]));
    expect([left('log/state/000003.log'), left('WATERMARK')]).toEqual(['synced', 'whole']);
  });

  it('tears in-flight writes', () => {
    const notes = new DurableNotes(data);
    notes.note(written('log/state/000003.log', 'synced, not synced'), 6);
    notes.close();
    cutPower(data, (bytes) => bytes - 2);
    expect(left('log/state/000003.log')).toBe('synced, not sync');
  });

  it('tears an in-place write, and ignores a note that the kill left empty', () => {
    const notes = new DurableNotes(data);
    notes.noteOverwrite(written('log/journal', '..NEWER..'), 2, Buffer.from('older'));
    notes.close();
    writeFileSync(`${data}.undo/2`, '');
    expect(cutPower(data, () => 2)).toEqual(new Map([[`${data}/log/journal`, 3]]));
    expect(left('log/journal')).toBe('..NEder..');
  });

  it('keeps the logs of earlier runs, and nothing of a log that was never fsynced', () => {
    written('log/state/000003.log', 'earlier');
    new DurableNotes(data).close();
    written('log/entries-000001/000010.log', 'never');
    cutPower(data, nothing);
    expect([left('log/state/000003.log'), left('log/entries-000001/000010.log')]).toEqual(['earlier', '']);
  });

  it('tracks a renamed file, and forgets a deleted one', () => {
    const notes = new DurableNotes(data);
    notes.note(`${data}/a.tmp`, 1);
    notes.note(`${data}/b`, 1);
    notes.rename(`${data}/a.tmp`, `${data}/a`);
    notes.forget(`${data}/b`);
    notes.note(`${data}/c`, 2);
    notes.close();
    for (const name of ['a', 'a.tmp', 'b', 'c']) written(name, 'text');
    cutPower(data, nothing);
    expect(['a', 'a.tmp', 'b', 'c'].map(left)).toEqual(['t', 'text', 'text', 'te']);
  });
});
