/* A preloaded library that delays a member's writes to its data. The event log stays writable, as if it had its own disk, so
 * the daemon keeps running and its timeouts expire. Files in the member's directory control the delays:
 *
 *   stall  Each process may make as many more writes and flushes as this file has bytes. It then creates `stalled`, and waits
 *          until `stall` is removed.
 *   slow   Once recovery is consistent, each write of the startup process takes 100 ms, and appends a byte to this file.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static char stall[PATH_MAX], stalled[PATH_MAX], slow[PATH_MAX];

__attribute__((constructor)) static void find_files(void) {
  const char *dir = getenv("PGFO_DEMO_NODE");
  if (!dir) return;
  snprintf(stall, PATH_MAX, "%s/stall", dir);
  snprintf(stalled, PATH_MAX, "%s/stalled", dir);
  snprintf(slow, PATH_MAX, "%s/slow", dir);
}

static void append_byte(const char *path, int flags) {
  int fd = open(path, O_WRONLY | O_APPEND | O_CLOEXEC | flags, 0600);
  if (fd < 0) return;
  syscall(SYS_write, fd, ".", 1);
  close(fd);
}

/* The name of a rejoin's work area begins like that of the data directory. */
static int is_data(int fd) {
  char link[32], path[PATH_MAX] = "";
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  return readlink(link, path, PATH_MAX - 1) > 0 && strstr(path, "/disk/data");
}

static int is_consistent(void) {
  char text[1024] = "";
  int fd = open("postmaster.pid", O_RDONLY);
  if (fd < 0) return 0;
  int is_read = read(fd, text, sizeof text - 1) > 0;
  close(fd);
  return is_read && (strstr(text, "\nready") || strstr(text, "\nstandby"));
}

static void delay(int fd) {
  static _Atomic off_t writes;
  int saved = errno;
  struct stat allowance;
  if (!stat(stall, &allowance) && is_data(fd) && writes++ >= allowance.st_size) {
    append_byte(stalled, O_CREAT);
    while (!access(stall, F_OK)) usleep(100000);
  }
  if (strstr(program_invocation_name, ": startup") && !access(slow, F_OK) && is_data(fd) && is_consistent()) {
    append_byte(slow, 0);
    usleep(100000);
  }
  errno = saved;
}

ssize_t write(int fd, const void *data, size_t size) { return delay(fd), syscall(SYS_write, fd, data, size); }
ssize_t pwrite(int fd, const void *data, size_t size, off_t at) { return delay(fd), syscall(SYS_pwrite64, fd, data, size, at); }
ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) { return pwrite(fd, data, size, at); }
int fsync(int fd) { return delay(fd), syscall(SYS_fsync, fd); }
int fdatasync(int fd) { return delay(fd), syscall(SYS_fdatasync, fd); }
