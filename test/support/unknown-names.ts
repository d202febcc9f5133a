/**
 * Finds names that a planted bug's code uses but that no longer exist. The code is a string, so a rename doesn't reach
 * it, and the bug would then crash its node instead of breaking its rule.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

const KEYWORDS =
  /^(as|break|const|continue|else|false|for|if|let|new|null|number|of|return|this|throw|true|typeof|undefined|void|while)$/;
const BUILT_INS = [Array.prototype, DataView.prototype, Map.prototype, Uint8Array.prototype, Math];
const STRING_OR_COMMENT = /'[^'\n]*'|\/\/.*/g;

const wordsOf = (code: string): Set<string> => new Set(code.match(/[A-Za-z_$][\w$]*/g));

let wordsInSource: ReadonlySet<string> | undefined;

function isInSource(word: string): boolean {
  wordsInSource ??= wordsOf(
    readdirSync('src', { recursive: true, encoding: 'utf8' })
      .filter((name) => name.endsWith('.ts'))
      .map((name) => readFileSync(path.join('src', name), 'utf8').replaceAll(/\/\*[^]*?\*\/|\/\/.*/g, ''))
      .join('\n'),
  );
  return wordsInSource.has(word);
}

/**
 * `file` is the text before the edit, and `added` is all the code that the bug adds to it. A variable or a member of
 * `this` must occur in the file, and any other member must be built in or occur somewhere in `src`.
 */
export function unknownNames(file: string, added: string): string[] {
  const code = added.replaceAll(STRING_OR_COMMENT, '');
  const inFile = wordsOf(file);
  const declared = wordsOf(
    code.match(/\b(const|let) (\w+|[[{].*?[\]}])|\([\w, ]*\) =>|\w+\??:/g)?.join() ?? '',
  );
  return [...code.matchAll(/(\bthis\.|(?<!\.)\.)?\b([A-Za-z_$][\w$]*)/g)].flatMap(([, owner, name = '']) => {
    if (inFile.has(name) || declared.has(name) || KEYWORDS.test(name) || name in globalThis) return [];
    return owner === '.' && (BUILT_INS.some((each) => name in each) || isInSource(name)) ? [] : [name];
  });
}
