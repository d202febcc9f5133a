/**
 * Lists every metric that a node exports, by finding the calls in `src/` that register one. It parses the source instead
 * of running a node, because some metrics are registered only when there is something to count.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

export interface CatalogedMetric {
  /** The full name, including the prefix. */
  readonly name: string;
  readonly kind: 'counter' | 'gauge' | 'histogram';
  readonly labels: readonly string[];
  readonly help: string;
}

const KINDS: Readonly<Record<string, CatalogedMetric['kind']>> = {
  counter: 'counter',
  histogram: 'histogram',
  gauge: 'gauge',
  gaugeValue: 'gauge',
  gaugeRow: 'gauge',
};
const PREFIX = 'quorate_';
const NAME = /^[a-z][a-z0-9_]*$/;

/** What a call registers, directly or through a wrapper function that forwards its `name` and `help`. */
type Registration = Pick<CatalogedMetric, 'kind' | 'labels'>;

export function metricsCatalog(root = path.resolve(import.meta.dirname, '..', '..')): CatalogedMetric[] {
  const directory = path.join(root, 'src');
  const files = readdirSync(directory, { recursive: true, encoding: 'utf8' }).filter((file) => file.endsWith('.ts'));
  const sources = files
    .map((file) => readFileSync(path.join(directory, file), 'utf8'))
    .filter((text) => /metrics|registry|_HELP/i.test(text))
    .map((text, i) => ts.createSourceFile(`${i}.ts`, text, ts.ScriptTarget.Latest, true));
  const allTexts = sources.flatMap(constantTexts);
  const found = new Map<string, CatalogedMetric>();
  for (const source of sources) {
    // A file's own constants win over constants with the same name in other files.
    const texts = new Map([...allTexts, ...constantTexts(source)]);
    for (const metric of registeredIn(source, texts)) {
      const before = found.get(metric.name);
      const labels = [...new Set([...(before?.labels ?? []), ...metric.labels])];
      found.set(metric.name, { ...metric, labels });
    }
  }
  return [...found.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
}

function registeredIn(source: ts.SourceFile, texts: ReadonlyMap<string, string>): CatalogedMetric[] {
  const wrappers = new Map<string, Registration>();
  const metrics: CatalogedMetric[] = [];
  const calls = descendants(source).filter(ts.isCallExpression);
  for (const call of calls) {
    const [name, help] = call.arguments;
    const kind = KINDS[calledName(call)];
    if (kind === undefined || name?.getText() !== 'name' || help?.getText() !== 'help') continue;
    const wrapper = ts.findAncestor(call, ts.isVariableDeclaration);
    if (wrapper !== undefined) wrappers.set(wrapper.name.getText(), { kind, labels: labelsIn(call) });
  }
  for (const call of calls) {
    const [name, help] = call.arguments;
    if (name === undefined || help === undefined || !ts.isStringLiteral(name) || !NAME.test(name.text)) continue;
    const called = calledName(call);
    const kind = KINDS[called];
    const registration = kind === undefined ? wrappers.get(called) : { kind, labels: labelsIn(call) };
    const description = textOf(help, texts);
    if (registration === undefined || description === null) continue;
    metrics.push({ name: PREFIX + name.text, ...registration, help: description.replace(/\.$/, '') });
  }
  return metrics;
}

/** The label names, from an object that is either passed as an argument or returned with each row of a gauge. */
function labelsIn(call: ts.CallExpression): string[] {
  const objects = [
    ...call.arguments.filter(ts.isObjectLiteralExpression),
    ...descendants(call)
      .filter(ts.isPropertyAssignment)
      .filter(({ name }) => name.getText() === 'labels')
      .map(({ initializer }) => initializer)
      .filter(ts.isObjectLiteralExpression),
  ];
  return objects.flatMap(({ properties }) => properties.map((property) => property.name?.getText() ?? ''));
}

function calledName({ expression }: ts.CallExpression): string {
  return ts.isPropertyAccessExpression(expression) ? expression.name.text : expression.getText();
}

/** Finds all string constants (`const NAME = 'text'`) at any depth. */
function constantTexts(source: ts.SourceFile): [string, string][] {
  return descendants(source)
    .filter(ts.isVariableDeclaration)
    .flatMap(({ name, initializer }): [string, string][] => {
      const text = initializer === undefined ? null : textOf(initializer, new Map());
      return text === null ? [] : [[name.getText(), text]];
    });
}

function textOf(node: ts.Expression, texts: ReadonlyMap<string, string>): string | null {
  if (ts.isStringLiteralLike(node)) return node.text;
  if (ts.isIdentifier(node)) return texts.get(node.text) ?? null;
  if (!ts.isBinaryExpression(node)) return null;
  const [left, right] = [textOf(node.left, texts), textOf(node.right, texts)];
  return left === null || right === null ? null : left + right;
}

function descendants(node: ts.Node): ts.Node[] {
  const all: ts.Node[] = [];
  const visit = (inner: ts.Node): void => {
    all.push(inner);
    ts.forEachChild(inner, visit);
  };
  ts.forEachChild(node, visit);
  return all;
}
