/**
 * Tests don't sleep for a fixed time to wait for something. A pause that is itself a test's input uses one of the named
 * helpers. A timer whose handle is stored is a timeout rather than a pause, and is allowed.
 */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

import { syntaxOf, type CheckResult } from './tree.js';

const HELPERS = 'test/support/real-time.mjs';
const SKIPPED = /(^|\/)node_modules$|^test\/structure\/breaking$/;
/** Only the files that match are parsed. */
const MAY_SLEEP = /setTimeout|waitForTimeout|\.wait\b|ttyOfProcess/;

export function checkSleeps(tree: string): CheckResult {
  const files = scriptsIn(tree, 'test').filter((file) => file !== HELPERS);
  const problems: string[] = [];
  for (const file of files) {
    const text = readFileSync(path.join(tree, file), 'utf8');
    if (!MAY_SLEEP.test(text)) continue;
    const source = syntaxOf(file, text);
    const visit = (node: ts.Node): void => {
      if (isSleep(node, text)) {
        const line = source.getLineAndCharacterOfPosition(node.getStart()).line + 1;
        problems.push(`${file}:${line}: ${node.getText()} sleeps; wait for a condition, or use ${HELPERS}`);
      }
      ts.forEachChild(node, visit);
    };
    visit(source);
  }
  return { files: files.length, problems };
}

function scriptsIn(tree: string, directory: string): string[] {
  if (SKIPPED.test(directory) || !existsSync(path.join(tree, directory))) return [];
  return readdirSync(path.join(tree, directory), { withFileTypes: true }).flatMap((entry) => {
    const file = `${directory}/${entry.name}`;
    if (entry.isDirectory()) return scriptsIn(tree, file);
    return /\.[cm]?[jt]s$/.test(file) ? [file] : [];
  });
}

function isSleep(node: ts.Node, fileText: string): boolean {
  if (ts.isPropertyAccessExpression(node)) return /^(Atomics|scheduler)\.wait$/.test(node.getText());
  if (!ts.isIdentifier(node) || ts.isPropertyAssignment(node.parent)) return false;
  if (node.text === 'setTimeout') return !isStoredTimer(node);
  // This is the CLI's own `sleep`, which tests may only pass on to a command.
  if (node.text === 'sleep') return isCalled(node) && fileText.includes('ttyOfProcess');
  return node.text === 'waitForTimeout';
}

function isCalled(node: ts.Node): boolean {
  return ts.isCallExpression(node.parent) && node.parent.expression === node;
}

function isStoredTimer(name: ts.Identifier): boolean {
  const user = name.parent.parent;
  return isCalled(name) && (ts.isVariableDeclaration(user) || ts.isBinaryExpression(user));
}
