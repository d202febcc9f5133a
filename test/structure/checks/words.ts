/**
 * Bans clocks, randomness, timers and Node.js APIs outside the edge directories, promises in the core, and anything
 * that could make replicas diverge. It checks the syntax tree rather than the text, so comments and strings may mention
 * these names.
 */
import { readFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import path from 'node:path';
import ts from 'typescript';

import type { CheckResult } from './tree.js';
import { isIn, sourceFiles, syntaxOf } from './tree.js';

/** The directories that do I/O. '' stands for the entry points of the program and the SDK, which are in no directory. */
const EDGES = ['adapters', 'operations', 'cli', 'roots', ''];
/** The directories that may use promises. */
const MAY_PROMISE = [...EDGES, 'server/access', 'server/api', 'client'];
/** Replicated state and the rules it follows. */
const DETERMINISTIC = ['foundation/base', 'replication/raft', 'shard', 'cluster/meta', 'foundation/topology'];

interface Ban {
  readonly instead: string;
  readonly appliesTo: (file: string) => boolean;
}

const beyondTheEdge: Ban = {
  instead: 'take it from foundation/ports/ (Clock, Timers, Entropy)',
  appliesTo: (file) => !isIn(file, EDGES),
};
const inState: Ban = {
  instead: 'replicas must be deterministic: use values from the log entry, and an explicit order',
  appliesTo: (file) => isIn(file, DETERMINISTIC),
};
const promises: Ban = {
  instead: 'outside the edge folders, use the callbacks of ports instead',
  appliesTo: (file) => !isIn(file, MAY_PROMISE),
};

const GLOBALS: Readonly<Record<string, Ban>> = {
  Date: beyondTheEdge,
  setTimeout: beyondTheEdge,
  setInterval: beyondTheEdge,
  setImmediate: beyondTheEdge,
  queueMicrotask: beyondTheEdge,
  performance: beyondTheEdge,
  process: beyondTheEdge,
  crypto: beyondTheEdge,
  Intl: inState,
  WeakRef: inState,
  FinalizationRegistry: inState,
  Promise: promises,
};

const MEMBERS: Readonly<Record<string, Ban>> = {
  'Math.random': beyondTheEdge,
  then: promises,
  localeCompare: inState,
  toLocaleString: inState,
  toLocaleLowerCase: inState,
  toLocaleUpperCase: inState,
};

const TYPED_ARRAY = /^(new )?(Big)?(Uint|Int|Float)\d+(Clamped)?Array\b/;

export function checkWords(tree: string): CheckResult {
  const files = sourceFiles(tree);
  return { files: files.length, problems: files.flatMap((file) => checkFile(tree, file)) };
}

function checkFile(tree: string, file: string): string[] {
  const problems: string[] = [];
  const text = readFileSync(path.join(tree, file), 'utf8');
  const source = syntaxOf(file, text);
  const complain = (node: ts.Node, word: string, ban: Ban | undefined): void => {
    if (!ban?.appliesTo(file)) return;
    const { line } = source.getLineAndCharacterOfPosition(node.getStart());
    problems.push(`${file}:${line + 1}: ${word}: ${ban.instead}`);
  };
  const visit = (node: ts.Node): void => {
    if (ts.isIdentifier(node) && isGlobalUse(node)) complain(node, node.text, own(GLOBALS, node.text));
    if (ts.isPropertyAccessExpression(node)) checkMember(node, complain);
    if (ts.isAwaitExpression(node)) complain(node, 'await', promises);
    if (node.kind === ts.SyntaxKind.AsyncKeyword) complain(node, 'async', promises);
    if (ts.isStringLiteral(node) && isModuleName(node) && isBuiltin(node.text)) {
      complain(node, `import of ${node.text}`, beyondTheEdge);
    }
    ts.forEachChild(node, visit);
  };
  visit(source);
  return problems;
}

function checkMember(
  node: ts.PropertyAccessExpression,
  complain: (node: ts.Node, word: string, ban: Ban | undefined) => void,
): void {
  const name = node.name.text;
  complain(node, name, own(MEMBERS, name));
  if (ts.isIdentifier(node.expression)) {
    const whole = `${node.expression.text}.${name}`;
    complain(node, whole, own(MEMBERS, whole));
    if (node.expression.text === 'globalThis') complain(node, whole, own(GLOBALS, name));
  }
  const isBareSort = (name === 'sort' || name === 'toSorted') && ts.isCallExpression(node.parent);
  if (isBareSort && node.parent.expression === node && node.parent.arguments.length === 0) {
    if (TYPED_ARRAY.test(node.expression.getText())) return; // typed arrays sort numerically, which is deterministic
    complain(node, `${name}() without a comparator`, inState);
  }
}

function own(table: Readonly<Record<string, Ban>>, key: string): Ban | undefined {
  return Object.hasOwn(table, key) ? table[key] : undefined;
}

/** Whether the identifier refers to a global, rather than to a property or parameter with that name. */
function isGlobalUse(node: ts.Identifier): boolean {
  const parent = node.parent;
  if (ts.isPropertyAccessExpression(parent)) return parent.expression === node;
  const isNamed =
    ts.isPropertyAssignment(parent) ||
    ts.isPropertySignature(parent) ||
    ts.isPropertyDeclaration(parent) ||
    ts.isMethodSignature(parent) ||
    ts.isMethodDeclaration(parent) ||
    ts.isParameter(parent) ||
    ts.isVariableDeclaration(parent) ||
    ts.isQualifiedName(parent);
  return !(isNamed && isNameOf(parent, node));
}

function isNameOf(parent: ts.Node, node: ts.Identifier): boolean {
  return 'name' in parent ? parent.name === node : 'right' in parent && parent.right === node;
}

function isModuleName(node: ts.StringLiteral): boolean {
  const parent = node.parent;
  if (ts.isImportDeclaration(parent) || ts.isExportDeclaration(parent)) return true;
  return ts.isCallExpression(parent) && parent.expression.kind === ts.SyntaxKind.ImportKeyword;
}
