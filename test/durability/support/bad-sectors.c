/*
 * Preloaded into a process (LD_PRELOAD), this library gives it files with unreadable sectors.
 *
 * Each line "INODE OFFSET" of the file $BAD_SECTORS spoils the page that holds this byte. As on Linux, reading
 * the page fails with EIO, and touching it where it is mapped ends the process with SIGBUS. Lines may be added
 * while the process runs.
 *
 * While the file $NO_THREADS exists, LevelDB gets no thread.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define PAGE 4096L
#define MAPS_MAX 4096

struct map {
  char *start;
  size_t length;
  unsigned long inode;
};

static struct map maps[MAPS_MAX];
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

static unsigned long inode_of(int fd) {
  struct stat info;
  return fstat(fd, &info) == 0 && S_ISREG(info.st_mode) ? info.st_ino : 0;
}

/* Offset of the first bad page that ends after `from`; -1 if there is none. */
static off_t bad_from(unsigned long inode, off_t from) {
  const char *list = getenv("BAD_SECTORS");
  FILE *file = inode == 0 || list == NULL ? NULL : fopen(list, "r");
  if (file == NULL) return -1;
  off_t found = -1;
  unsigned long bad_inode;
  long offset;
  while (fscanf(file, "%lu %ld", &bad_inode, &offset) == 2) {
    off_t page = offset - offset % PAGE;
    if (bad_inode == inode && page + PAGE > from && (found < 0 || page < found)) found = page;
  }
  fclose(file);
  return found;
}

/* How many of the `wanted` bytes can be read; 0, with errno EIO, if the first of them is bad. */
static size_t readable(int fd, size_t wanted, off_t offset) {
  int before = errno;
  off_t bad = bad_from(inode_of(fd), offset);
  errno = before;
  if (bad < 0 || offset + (off_t)wanted <= bad) return wanted;
  if (bad > offset) return bad - offset;
  errno = EIO;
  return 0;
}

#define REAL(name) __typeof__(&name) real = (__typeof__(&name))dlsym(RTLD_NEXT, #name)

ssize_t read(int fd, void *buffer, size_t count) {
  REAL(read);
  off_t offset = count == 0 ? -1 : lseek(fd, 0, SEEK_CUR);
  if (offset < 0) return real(fd, buffer, count);
  size_t most = readable(fd, count, offset);
  return most == 0 ? -1 : real(fd, buffer, most);
}

ssize_t pread(int fd, void *buffer, size_t count, off_t offset) {
  REAL(pread);
  size_t most = count == 0 ? 0 : readable(fd, count, offset);
  return most == 0 && count > 0 ? -1 : real(fd, buffer, most, offset);
}

ssize_t pread64(int fd, void *buffer, size_t count, off_t offset) {
  return pread(fd, buffer, count, offset);
}

/* Maps an empty file over each bad page, so that touching the page raises SIGBUS. */
static void spoil(struct map *map) {
  for (off_t page = bad_from(map->inode, 0); page >= 0; page = bad_from(map->inode, page + PAGE)) {
    if (page >= (off_t)map->length) return;
    FILE *empty = tmpfile();
    if (empty == NULL) return;
    REAL(mmap);
    real(map->start + page, PAGE, PROT_READ, MAP_SHARED | MAP_FIXED, fileno(empty), 0);
    fclose(empty);
  }
}

int pthread_create(pthread_t *thread, const pthread_attr_t *attributes, void *(*run)(void *), void *argument) {
  REAL(pthread_create);
  const char *file = getenv("NO_THREADS");
  Dl_info module;
  if (file != NULL && access(file, F_OK) == 0 && dladdr((void *)run, &module) && strstr(module.dli_fname, "classic") != NULL)
    return EAGAIN;
  return real(thread, attributes, run, argument);
}

static void *watch(void *unused) {
  for (;;) {
    usleep(50000);
    pthread_mutex_lock(&lock);
    for (int i = 0; i < MAPS_MAX; i++)
      if (maps[i].start != NULL) spoil(&maps[i]);
    pthread_mutex_unlock(&lock);
  }
  return unused;
}

static void start_watch(void) {
  pthread_t thread;
  pthread_create(&thread, NULL, watch, NULL);
}

void *mmap(void *address, size_t length, int protection, int flags, int fd, off_t offset) {
  REAL(mmap);
  void *start = real(address, length, protection, flags, fd, offset);
  /* Only mappings like LevelDB's, which maps its tables whole and read-only. */
  if (start == MAP_FAILED || fd < 0 || protection != PROT_READ || flags != MAP_SHARED || offset != 0) return start;
  static pthread_once_t once = PTHREAD_ONCE_INIT;
  pthread_once(&once, start_watch);
  pthread_mutex_lock(&lock);
  for (int i = 0; i < MAPS_MAX; i++) {
    if (maps[i].start != NULL) continue;
    maps[i] = (struct map){start, length, inode_of(fd)};
    spoil(&maps[i]);
    break;
  }
  pthread_mutex_unlock(&lock);
  return start;
}

void *mmap64(void *address, size_t length, int protection, int flags, int fd, off_t offset) {
  return mmap(address, length, protection, flags, fd, offset);
}

int munmap(void *address, size_t length) {
  REAL(munmap);
  pthread_mutex_lock(&lock);
  for (int i = 0; i < MAPS_MAX; i++)
    if (maps[i].start == address) maps[i].start = NULL;
  int result = real(address, length);
  pthread_mutex_unlock(&lock);
  return result;
}
