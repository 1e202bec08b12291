/* Makes every sync of a process take longer. The file named by SLOW_SYNC_FILE holds how much: the
   milliseconds of a sync, and optionally those of each byte that the log has written since its last.
   With a negative time, the sync fails. The file is read at each sync, so that a test can change it
   while the process runs. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

static __thread size_t unsynced;

/* Returns whether the sync fails. */
static int delay_sync(void) {
    const char *path = getenv("SLOW_SYNC_FILE");
    FILE *file = path ? fopen(path, "r") : NULL;
    double sync_ms = 0, byte_ms = 0;
    size_t bytes = unsynced;
    unsynced = 0;
    if (!file)
        return 0;
    if (fscanf(file, "%lf %lf", &sync_ms, &byte_ms) >= 1 && sync_ms > 0) {
        long long ns = (long long)((sync_ms + byte_ms * (double)bytes) * 1e6);
        struct timespec delay = {ns / 1000000000, ns % 1000000000};
        nanosleep(&delay, NULL);
    }
    fclose(file);
    if (sync_ms < 0)
        errno = EIO;
    return sync_ms < 0;
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t at) {
    static ssize_t (*next)(int, const void *, size_t, off64_t);
    char thread[16] = "";
    if (!next)
        next = (ssize_t(*)(int, const void *, size_t, off64_t))dlsym(RTLD_NEXT, "pwrite64");
    prctl(PR_GET_NAME, thread);
    /* The zeros that the log writes ahead are free. */
    if (length > 1 && strcmp(thread, "log-writer") == 0 &&
        memcmp(bytes, (const char *)bytes + 1, length - 1) != 0)
        unsynced += length;
    return next(fd, bytes, length, at);
}

int fsync(int fd) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    return delay_sync() ? -1 : next(fd);
}

int fdatasync(int fd) {
    int (*next)(int) = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return delay_sync() ? -1 : next(fd);
}
