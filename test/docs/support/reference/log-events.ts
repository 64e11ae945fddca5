/**
 * Reads the log events from the source and from docs/reference/LOG-EVENTS.md. The compiler accepts only the names in the type
 * `LogEvent`, so that list is complete. Levels and fields are read from the calls that log each event.
 */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import ts from 'typescript';

export interface EventDescription {
  readonly levels: Set<string>;
  readonly fields: Set<string>;
}

export interface LoggedEvent extends EventDescription {
  /** True if a call has fields that are not written out in it, for example because a helper adds them. */
  hasOtherFields: boolean;
}

/** The packages that run in a replica and have a log. */
const PACKAGES = ['kvd', 'host', 'log', 'machine', 'replica', 'transport', 'etcd'];
const LEVELS = ['debug', 'info', 'warn', 'error', 'fatal'];
/** The functions that take an event name as an argument. */
const LOG_FUNCTION = /\b(?:event|log|logEvent|logConnection|warnAndPrint)$/;
/** A direct call of pino, which has the event name in the field `event`. */
const PINO_METHOD = /\blogger\.(\w+)$/;
const MAY_LOG = /\b(?:event|log|logEvent|logConnection|warnAndPrint|logger\.\w+)\(/;

export function declaredEvents(root: string): string[] {
  const source = ['log', 'replica']
    .map((name) => readFileSync(path.join(root, `packages/${name}/src/log-events.ts`), 'utf8'))
    .join('');
  return [...source.matchAll(/\| '([^']+)'/g)].map(([, name = '']) => name).sort();
}

/** Parses the rows of the page's tables: event, level, fields, meaning. */
export function documentedEvents(page: string): Map<string, EventDescription> {
  const rows = page.matchAll(/^\| `([a-z-]+)` \| ([a-z, ]+) \|([^|]*)\| \S.* \|$/gm);
  return new Map(
    [...rows].map(([, name = '', levels = '', fields = '']) => [
      name,
      { levels: new Set(levels.split(', ')), fields: new Set(fields.match(/\w+/g)) },
    ]),
  );
}

export function loggedEvents(root: string): Map<string, LoggedEvent> {
  const declared = declaredEvents(root);
  const events = new Map<string, LoggedEvent>();
  for (const call of PACKAGES.flatMap((name) => callsIn(path.join(root, 'packages', name, 'src')))) {
    const callee = call.expression.getText();
    const [, pinoLevel] = PINO_METHOD.exec(callee) ?? [];
    if (pinoLevel === undefined && !LOG_FUNCTION.test(callee)) continue;
    const strings = call.arguments.flatMap(stringsOf);
    const properties = call.arguments.find(ts.isObjectLiteralExpression)?.properties;
    const keys = properties?.map((property) => property.name?.getText());
    const names =
      pinoLevel === undefined ? strings.filter((text) => declared.includes(text)) : eventFieldOf(properties);
    const levels = LEVELS.filter((level) => level === pinoLevel || strings.includes(level));
    if (callee === 'warnAndPrint') levels.push('warn');
    for (const name of names) {
      const event = events.get(name) ?? { levels: new Set(), fields: new Set(), hasOtherFields: false };
      events.set(name, event);
      for (const level of levels) event.levels.add(level);
      for (const key of keys ?? []) if (key !== undefined && key !== 'event') event.fields.add(key);
      event.hasOtherFields ||= keys === undefined || keys.includes(undefined);
    }
  }
  return events;
}

function callsIn(directory: string): ts.CallExpression[] {
  const calls: ts.CallExpression[] = [];
  const visit = (node: ts.Node): void => {
    if (ts.isCallExpression(node)) calls.push(node);
    ts.forEachChild(node, visit);
  };
  for (const file of readdirSync(directory, { recursive: true, encoding: 'utf8' })) {
    const text = file.endsWith('.ts') ? readFileSync(path.join(directory, file), 'utf8') : '';
    if (MAY_LOG.test(text)) visit(ts.createSourceFile(file, text, ts.ScriptTarget.Latest, true));
  }
  return calls;
}

/** The values of a string literal, or of a choice between string literals. */
function stringsOf(node: ts.Expression): string[] {
  if (ts.isConditionalExpression(node)) return [node.whenTrue, node.whenFalse].flatMap(stringsOf);
  return ts.isStringLiteral(node) ? [node.text] : [];
}

function eventFieldOf(properties: readonly ts.ObjectLiteralElementLike[] = []): string[] {
  return properties
    .filter(ts.isPropertyAssignment)
    .filter(({ name }) => name.getText() === 'event')
    .flatMap(({ initializer }) => stringsOf(initializer));
}
