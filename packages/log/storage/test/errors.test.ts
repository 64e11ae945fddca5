/** How the errors of the operating system are classified. */
import { constants } from 'node:os';
import { getSystemErrorName } from 'node:util';
import { test } from 'tap';
import { asStoreError, isUnreadable } from '../src/errors.js';

/** As Node.js makes it: the code and the message come from libuv, which has no name for some numbers. */
function systemError(name: keyof typeof constants.errno, path = '/data/1.wal'): Error {
  const errno = -constants.errno[name];
  const code = getSystemErrorName(errno);
  return Object.assign(new Error(`${code}: ${code}, write '${path}'`), { errno, code });
}

test('an error is known by its number, also if Node.js has no name for it', async (t) => {
  for (const name of ['ENOSPC', 'EDQUOT', 'EMFILE'] as const)
    t.match(asStoreError(systemError(name)), { kind: 'no-space', message: new RegExp(`^${name}`) });
  t.equal(asStoreError(new Error('wrapped', { cause: systemError('EDQUOT') })).kind, 'no-space');
  t.equal(asStoreError(systemError('ESTALE')).kind, 'away');
  t.ok(isUnreadable(systemError('EBADMSG')));
  t.ok(isUnreadable(asStoreError(systemError('EBADMSG'))), 'also after its conversion');
});

test('words in a path decide nothing', async (t) => {
  const error = systemError('EACCES', '/no space left/EIO/not connected');
  t.equal(asStoreError(error).kind, 'io');
  t.notOk(isUnreadable(error));
});

test('LevelDB reports only the words of the system', async (t) => {
  for (const words of ['No space left on device', 'Disk quota exceeded', 'Quota exceeded'])
    t.equal(asStoreError(new Error(`IO error: /data/000005.log: ${words}`)).kind, 'no-space');
});

test('the words of glibc and musl mean the same, from LevelDB and from rmSync()', async (t) => {
  const kinds = {
    unreadable: [
      'Input/output error',
      'I/O error',
      'Bad message',
      'Structure needs cleaning',
      'Data consistency error',
    ],
    'no-space': ['Too many open files', 'No file descriptors available', 'No space left on device'],
    away: [
      'Remote I/O error',
      'Operation timed out',
      'Socket not connected',
      'Transport endpoint is not connected',
    ],
    io: ['Permission denied', 'Read-only file system'],
  };
  const path = '/data/bad message/EIO/I/O error/1.ldb';
  for (const [kind, texts] of Object.entries(kinds))
    for (const words of texts)
      for (const error of [
        new Error(`IO error: ${path}: ${words}`),
        Object.assign(new Error(`, Unknown error: ${words} '${path}'`), { errno: -4094, code: '' }),
      ])
        t.equal(isUnreadable(error) ? 'unreadable' : asStoreError(error).kind, kind, error.message);
});
