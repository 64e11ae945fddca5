/**
 * The tables of docs/reference/LOG-EVENTS.md, from the docstrings in the type `LogEvent`. The compiler accepts only the
 * names in that type, so the list is complete. loggedEvents() reads the calls, against which the docstrings are checked.
 */
import ts from 'typescript';
import { codeList, type Reference, row, table, withLinks } from './markdown.js';
import { docstringsOf, sourcesOf } from './source.js';

export interface EventDescription {
  readonly levels: Set<string>;
  readonly fields: Set<string>;
}

export interface DeclaredEvent extends EventDescription {
  readonly meaning: string;
}

export interface LoggedEvent extends EventDescription {
  /** True if a call has fields that are not written out in it, for example because a helper adds them. */
  hasOtherFields: boolean;
}

/** The packages that run in a replica and have a log. */
const PACKAGES = [
  'store/daemon',
  'log/host',
  'log/core',
  'log/machine',
  'log/library',
  'store/service',
  'log/transport',
  'store/etcd',
];
const LEVELS = ['debug', 'info', 'warn', 'error', 'fatal'];
/** The functions that take an event name as an argument. */
const LOG_FUNCTION = /\b(?:event|log|logEvent|logConnection|warnAndPrint)$/;
/** A direct call of pino, which has the event name in the field `event`. */
const PINO_METHOD = /\blogger\.(\w+)$/;
const MAY_LOG = /\b(?:event|log|logEvent|logConnection|warnAndPrint|logger\.\w+)\(/;

export function logEventsReference(): Reference {
  const entries = new Map<string, string>();
  for (const [name, { levels, fields, meaning }] of declaredEvents())
    entries.set(name, row(`\`${name}\``, [...levels].join(', '), codeList(fields), withLinks(meaning)));
  return { entries, join: (rows) => table(['event', 'level', 'fields', 'meaning and what to do'], rows) };
}

export function declaredEvents(): Map<string, DeclaredEvent> {
  const events = new Map<string, DeclaredEvent>();
  for (const file of ['log/core/src/log-events.ts', 'store/service/src/log-events.ts']) {
    for (const [name, { text, tags }] of docstringsOf(file, 'LogEvent')) {
      const levels = tags.get('levels')?.split(', ');
      if (!levels?.every((level) => LEVELS.includes(level)))
        throw new Error(`the docstring of ${name} needs @levels, with some of: ${LEVELS.join(', ')}`);
      events.set(name, {
        meaning: text,
        levels: new Set(levels),
        fields: new Set(tags.get('fields')?.split(', ')),
      });
    }
  }
  return events;
}

export function loggedEvents(): Map<string, LoggedEvent> {
  const declared = declaredEvents();
  const events = new Map<string, LoggedEvent>();
  for (const call of PACKAGES.flatMap(callsIn)) {
    const callee = call.expression.getText();
    const [, pinoLevel] = PINO_METHOD.exec(callee) ?? [];
    if (pinoLevel === undefined && !LOG_FUNCTION.test(callee)) continue;
    const strings = call.arguments.flatMap(stringsOf);
    const properties = call.arguments.find(ts.isObjectLiteralExpression)?.properties;
    const keys = properties?.map((property) => property.name?.getText());
    const names =
      pinoLevel === undefined ? strings.filter((text) => declared.has(text)) : eventFieldOf(properties);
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

function callsIn(packageName: string): ts.CallExpression[] {
  const calls: ts.CallExpression[] = [];
  const visit = (node: ts.Node): void => {
    if (ts.isCallExpression(node)) calls.push(node);
    ts.forEachChild(node, visit);
  };
  for (const [file, text] of sourcesOf(packageName)) {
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
