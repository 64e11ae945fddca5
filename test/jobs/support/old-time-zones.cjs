// Preloaded into a replica with --require. While the file that KVD_TEST_OLD_ZONES names exists at its start, the process
// acts like a runtime with older time zone data, which does not know Europe/Kyiv.
const { existsSync } = require('node:fs');

if (existsSync(process.env.KVD_TEST_OLD_ZONES))
  Intl.DateTimeFormat = new Proxy(Intl.DateTimeFormat, {
    construct(Format, [locale, options]) {
      if (options?.timeZone === 'Europe/Kyiv')
        throw new RangeError('Invalid time zone specified: Europe/Kyiv');
      return new Format(locale, options);
    },
  });
