// Members marked @internal are for kvd's own packages, and are left out of the published types.
import ts from 'typescript';

const isInternal = (node) => ts.getJSDocTags(node).some(({ tagName }) => tagName.text === 'internal');

/** Removes the @internal members and re-exports from a file of declarations. An internal constructor becomes a protected one. */
export function stripInternalMembers(declarations) {
  const file = ts.createSourceFile('file.d.ts', declarations, ts.ScriptTarget.Latest, true);
  let stripped = '';
  let position = 0;
  const visit = (node) => {
    const isRemovable = ts.isClassElement(node) || ts.isTypeElement(node) || ts.isExportDeclaration(node);
    if (!isRemovable || !isInternal(node)) {
      ts.forEachChild(node, visit);
      return;
    }
    stripped += declarations.slice(position, node.pos);
    if (ts.isConstructorDeclaration(node)) stripped += '\n    protected constructor();';
    position = node.end;
  };
  visit(file);
  return stripped + declarations.slice(position);
}
