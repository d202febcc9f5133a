/** INFO inside a script. Every replica must give the same reply, so it has only the rows that are the same everywhere. */
import type { ByteWriter } from '../../../base/index.js';
import { REDIS_VERSION } from '../commands/connection-commands.js';
import { isWord } from '../dispatch/arguments.js';
import type { Arguments } from '../protocol/parser.js';
import { writeVerbatim, type RespVersion } from '../protocol/reply-writer.js';

const SECTIONS: readonly (readonly [name: string, text: string])[] = [
  ['server', `# Server\r\nredis_version:${REDIS_VERSION}\r\nredis_mode:standalone\r\narch_bits:64\r\n`],
  ['replication', '# Replication\r\nrole:master\r\n'],
  ['cluster', '# Cluster\r\ncluster_enabled:0\r\n'],
];
const ALL_SECTIONS: readonly string[] = ['default', 'all', 'everything'];

export function writeScriptInfo(w: ByteWriter, version: RespVersion, args: Arguments): void {
  const isNamed = (word: string): boolean => {
    for (let at = 1; at < args.count; at++) if (isWord(args, at, word)) return true;
    return false;
  };
  const wantsAll = args.count === 1 || ALL_SECTIONS.some(isNamed);
  const texts = SECTIONS.filter(([name]) => wantsAll || isNamed(name)).map(([, text]) => text);
  writeVerbatim(w, version, texts.join('\r\n'));
}
