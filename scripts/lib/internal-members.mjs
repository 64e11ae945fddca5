// Members marked @internal stay in the published types, because earlier releases had them and programs may use them.

const NOTICE = '@deprecated Internal to kvd, and not meant to be called by programs.';

/** Makes editors strike out each @internal declaration and list it last, and documentation generators leave it out. */
export function markInternalMembers(declarations) {
  return declarations.replace(/\/\*\*(?:[^*]|\*(?!\/))*\*\//g, (comment) =>
    /@internal\b/.test(comment) ? `/** ${NOTICE} @hidden @internal */` : comment,
  );
}
