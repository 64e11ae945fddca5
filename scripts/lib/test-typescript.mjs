// Takes the place of tap's TypeScript plugin (bundle-tests.mjs), which compiled tests do not need. It would add --no-warnings
// to NODE_OPTIONS, and so hide the warnings of every process that a test starts.
export const plugin = () => ({});
