/** The linter reports a violation of each rule in `.oxlintrc.json`. A rule that silently stops working would pass any code. */
import { spawnSync } from 'node:child_process';
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { beforeAll, expect, it } from 'vitest';

import { skipWithout } from '../support/platforms/features.js';

const CONFIG = '.oxlintrc.json';

const VIOLATIONS: Readonly<Record<string, string>> = {
  'ban-ts-comment': '// @ts-ignore\nexport const a = 1;',
  'consistent-type-imports': "import { A } from './no-misused-new.js'; export type B = A;",
  eqeqeq: 'export const f = (a: unknown) => a == null;',
  'max-params': 'export const f = (a: 1, b: 1, c: 1, d: 1, e: 1, g: 1, h: 1) => [a, b, c, d, e, g, h];',
  'no-array-constructor': 'export const a = new Array(1, 2);',
  'no-console': 'console.log(1);',
  'no-duplicate-enum-values': 'export enum E { A = 1, B = 1 }',
  'no-empty': 'try { Date.now(); } catch {}',
  'no-empty-object-type': 'export type A = {};',
  'no-explicit-any': 'export type A = any;',
  'no-extra-non-null-assertion': 'export const f = (a?: string) => a!!.length;',
  'no-floating-promises': 'export function f(g: () => Promise<void>) { g(); }',
  'no-misused-new': 'export declare class A { new(): A }',
  'no-misused-promises': 'export const f = (g: () => Promise<void>) => [1].forEach(g);',
  'no-namespace': 'export namespace A { export const a = 1; }',
  'no-non-null-asserted-optional-chain': 'export const f = (a?: string) => a?.length!;',
  'no-non-null-assertion': 'export const f = (a?: string) => a!.length;',
  'no-require-imports': "export const a = require('a');",
  'no-this-alias': 'export class A { f() { const self = this; return self; } }',
  'no-unnecessary-type-constraint': 'export const f = <T extends unknown>(a: T) => a;',
  'no-unsafe-declaration-merging': 'interface A { a: 1 } class A {} export { A };',
  'no-unsafe-function-type': 'export type A = Function;',
  'no-unused-expressions': 'export function f(a: number) { a + 1; }',
  'no-unused-vars': 'const a = 1; export {};',
  'no-var': 'export var a = 1;',
  'no-wrapper-object-types': 'export type A = String;',
  'prefer-as-const': 'export const a = 1 as 1;',
  'prefer-const': 'export function f() { let a = 1; return a; }',
  'prefer-namespace-keyword': 'declare module A {}',
  'prefer-rest-params': 'export function f() { return arguments[0]; }',
  'prefer-spread': 'export const f = (a: number[]) => Math.max.apply(Math, a);',
  'switch-exhaustiveness-check': 'export function f(a: 1 | 2) { switch (a) { case 1: return; } }',
  'triple-slash-reference': '/// <reference path="./eqeqeq.ts" />\nexport {};',
};

const TYPE_AWARE = ['no-floating-promises', 'no-misused-promises', 'switch-exhaustiveness-check'];

let report = '';

beforeAll(() => {
  const tree = mkdtempSync(path.join(os.tmpdir(), 'quorate-lint-'));
  mkdirSync(path.join(tree, 'src', 'server', 'gateway'), { recursive: true });
  copyFileSync(CONFIG, path.join(tree, CONFIG));
  writeFileSync(path.join(tree, 'tsconfig.json'), JSON.stringify({ compilerOptions: { strict: true } }));
  for (const [rule, code] of Object.entries(VIOLATIONS))
    writeFileSync(path.join(tree, 'src', 'server', 'gateway', `${rule}.ts`), code);
  const tools = path.resolve('node_modules', '.bin');
  const oxlint = path.resolve('node_modules', 'oxlint', 'bin', 'oxlint');
  const { stdout, stderr } = spawnSync(process.execPath, [oxlint, '--format', 'unix'], {
    cwd: tree,
    encoding: 'utf8',
    env: { ...process.env, PATH: `${tools}${path.delimiter}${process.env['PATH']}` },
  });
  report = stdout + stderr;
  rmSync(tree, { recursive: true });
});

it.for(Object.keys(VIOLATIONS))('the linter enforces %s', (rule, context) => {
  if (TYPE_AWARE.includes(rule)) skipWithout('a type-aware linter that is known to work', context);
  expect(report).toMatch(new RegExp(`/${rule}\\.ts:.*\\[Error/\\w+\\(${rule}\\)\\]`));
});

it('every rule has a violation here', () => {
  const rules = [...readFileSync(CONFIG, 'utf8').matchAll(/([\w-]+)": \[?"error"/g)].map(([, rule]) => rule);
  expect(rules.sort()).toEqual(Object.keys(VIOLATIONS).sort());
});
