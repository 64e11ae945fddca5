// A TypeDoc plugin that decides which declarations the API reference contains, and groups them by feature.
import { CommentTag, Converter, makeRecursiveVisitor, ReflectionKind } from 'typedoc';

/** The entry points that programs import, by the workspace package that implements each. */
export const MODULES = {
  client: 'kvd',
  embed: 'kvd/replica',
  'open-log': 'kvd/log',
  test: 'kvd/test',
  level: 'kvd/level',
  otel: 'kvd/otel',
};

/** The groups of the module `kvd` in display order, with the source files that belong to each. */
const FEATURES = {
  Client:
    /\/client\/src\/(client|options|entry|results|reads|restore|writes)\.|\/protocol\/src\/(operations\/arguments|requests\/requests)/,
  Errors: /\/(errors|outcome)\./,
  Transactions: /\/txn\.|\/commands\/|\/operations\/(?!enqueue|move-job)/,
  'Watches and mirrors': /\/(watch|mirror)\//,
  Leases: /\/lease\./,
  'Locks and elections': /\/ownership\//,
  'Service discovery': /\/groups\//,
  'Job queues': /\/(jobs|queue|json)\/|\/operations\/(enqueue|move-job)/,
  Journals: /\/journal\/|\/requests\/responses/,
  'Replicated objects': /\/replicate\//,
  'Connections and tracing': /\/(socket|connection)\/|\/(checks|caller)\./,
};
const SUPPORTING_TYPES = 'Supporting types';
export const GROUP_ORDER = [...Object.keys(FEATURES), '*', SUPPORTING_TYPES];

export function load(app) {
  const { converter } = app;
  let exported;
  converter.on(Converter.EVENT_CREATE_DECLARATION, (_context, reflection) => {
    if (reflection.kind === ReflectionKind.Module) reflection.name = MODULES[reflection.name.split('/')[0]];
  });
  // Listeners with a higher priority run first. This one precedes typedoc-plugin-missing-exports.
  converter.on(
    Converter.EVENT_RESOLVE_BEGIN,
    ({ project }) => {
      exported = new Set(topLevelOf(project));
    },
    Number.MAX_SAFE_INTEGER,
  );
  // This one follows the removal of internal and private members.
  converter.on(
    Converter.EVENT_RESOLVE_BEGIN,
    (context) => {
      removeImplementationDetails(context.project, exported);
      for (const declaration of topLevelOf(context.project)) addToGroup(context, declaration, exported);
    },
    -1_000,
  );
  converter.on(Converter.EVENT_CREATE_PARAMETER, (_context, parameter) => {
    if (parameter.name === '__namedParameters') parameter.name = 'options';
  });
  // This one follows the creation of the groups.
  converter.on(
    Converter.EVENT_RESOLVE_END,
    ({ project }) => {
      for (const { groups } of project.children)
        for (const { children } of groups) children.sort(byProminence);
    },
    -1_000,
  );
}

/**
 * typedoc-plugin-missing-exports adds every type that a declaration mentions, even if that declaration is internal.
 * Only the types that a public signature leads to are kept.
 */
function removeImplementationDetails(project, exported) {
  // abstract-level calls the methods of its implementations whose names begin with an underscore.
  for (const method of project.getReflectionsByKind(ReflectionKind.Method))
    if (method.name.startsWith('_')) project.removeReflection(method);

  const reachable = new Set(topLevelOf(project).filter((declaration) => exported.has(declaration)));
  const typeVisitor = makeRecursiveVisitor({
    reference: ({ reflection }) => reflection && reachable.add(reflection),
  });
  // Iteration over a set also visits the reflections that are added meanwhile.
  for (const reflection of reachable) {
    const { type, default: defaultType, extendedTypes = [] } = reflection;
    for (const each of [type, defaultType, ...extendedTypes]) each?.visit(typeVisitor);
    type?.visit(makeRecursiveVisitor({ reflection: ({ declaration }) => reachable.add(declaration) }));
    reflection.traverse((child) => void reachable.add(child));
  }
  for (const declaration of topLevelOf(project))
    if (!reachable.has(declaration)) project.removeReflection(declaration);
}

function addToGroup(context, declaration, exported) {
  // The members of `op` and `compare` are all functions, however they are declared.
  if (declaration.kindOf(ReflectionKind.Namespace))
    for (const member of declaration.children) setGroup(member, 'Functions');
  if (!exported.has(declaration)) {
    declaration.comment?.summary.push(
      ...text('\n\nThis type appears in public signatures, but is not exported by name.'),
    );
    setGroup(declaration, SUPPORTING_TYPES);
  } else if (declaration.parent.name === MODULES.client) {
    const file = context.getSymbolFromReflection(declaration).declarations[0].getSourceFile().fileName;
    const inPackages = file.slice(file.lastIndexOf('/packages/'));
    const feature = Object.keys(FEATURES).find((name) => FEATURES[name].test(inPackages));
    if (feature !== undefined) setGroup(declaration, feature);
  }
}

function setGroup(declaration, name) {
  const { comment } = declaration.signatures?.[0] ?? declaration;
  comment?.blockTags.push(new CommentTag('@group', text(name)));
}

function text(content) {
  return [{ kind: 'text', text: content }];
}

/** Functions come first, then objects with methods, then options and results. */
function byProminence(a, b) {
  const rankOf = (declaration) => {
    if (declaration.kindOf(ReflectionKind.Function)) return 0;
    const hasMethods = declaration.getChildrenByKind(ReflectionKind.Method).length > 0;
    return hasMethods || declaration.kindOf([ReflectionKind.Class, ReflectionKind.Namespace]) ? 1 : 2;
  };
  return rankOf(a) - rankOf(b) || a.name.localeCompare(b.name, 'en');
}

function topLevelOf(project) {
  return project.children.flatMap(({ children }) => children);
}
