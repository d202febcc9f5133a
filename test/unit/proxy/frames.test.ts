/** The proxy's frame scanner. */
import { expect, it } from 'vitest';

import { bytesOf, FrameScanner, MALFORMED } from '../../../src/proxy/frames.js';

const FRAMES = [
  '+OK|',
  ':-12|',
  '$-1|',
  '*-1|',
  '*0|',
  '$0||',
  '$4|a|b|',
  '_|',
  '%1|,1.5|~2|#t|=5|txt:a|',
  '>2|*1|-ERR 3|(7|',
].map((frame) => frame.replaceAll('|', '\r\n'));

it('finds the same frames with chunks of any size', () => {
  const text = FRAMES.join('');
  for (let size = 1; size <= text.length; size++) {
    const scanner = new FrameScanner();
    const ends: number[] = [];
    for (let offset = 0; offset < text.length; offset += size) {
      const chunk = bytesOf(text.slice(offset, offset + size));
      for (let at = 0; (at = scanner.scan(chunk, at)) > 0;) ends.push(offset + at);
    }
    expect(ends.map((end, i) => text.slice(ends[i - 1] ?? 0, end))).toEqual(FRAMES);
  }
});

it('rejects another protocol', () => {
  expect(new FrameScanner().scan(bytesOf('HTTP/1.1 400'), 0)).toBe(MALFORMED);
});
