/**
 * The gateway owns every reply, so a front end can't name the types with which the gateway discards, requeues or repeats one.
 * It sees only the gateway's port (checks/imports.ts), which must not mention them either. This doesn't keep a front end from
 * encoding a `requeue` command, as gRPC does when a client asks for one.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import { sourceFiles, syntaxOf, type CheckResult } from './tree.js';

const PORT = 'src/server/gateway/port.ts';
/** Each name that only the gateway may use, and what it allows. */
const GATEWAY_NAMES = new Map([
  ['ResultStreams', 'opens and discards results'],
  ['ResultStream', 'pulls and drops a result'],
  ['readStreamHandle', 'opens a result'],
  ['heldBytesOf', 'decides whether a result fits'],
  ['ClientMemory', 'decides whether a result fits'],
  ['Pop', 'delivers or requeues a pop'],
  ['addPop', 'takes over a pop'],
  ['isRepeat', 'repeats a request'],
  ['repeating', 'repeats a request'],
]);

export function checkReplies(tree: string): CheckResult {
  const files = sourceFiles(tree, ['server/api', 'server/gateway']).filter(
    (file) => file.startsWith('src/server/api/') || file === PORT,
  );
  const problems: string[] = [];
  for (const file of files) {
    const visit = (node: ts.Node): void => {
      const power = ts.isIdentifier(node) ? GATEWAY_NAMES.get(node.text) : undefined;
      if (power !== undefined)
        problems.push(`${file}: ${node.getText()} ${power}, which only the gateway does`);
      ts.forEachChild(node, visit);
    };
    visit(syntaxOf(file, readFileSync(path.join(tree, file), 'utf8')));
  }
  return { files: files.length, problems };
}
