// An LD_PRELOAD library that keeps a node from running policies.
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

// With $DENY_EXECUTE, does what systemd does for MemoryDenyWriteExecute=yes. Needs Linux 6.3.
__attribute__((constructor)) static void deny_execute(void) {
    const int set_mdwe = 65;
    if (getenv("DENY_EXECUTE") && prctl(set_mdwe, 1L, 0L, 0L, 0L) != 0) abort();
}

// While the file $HOLD_COMPILES exists, no stored version begins to compile.
int socketpair(int domain, int type, int protocol, int pair[2]) {
    const char *hold = getenv("HOLD_COMPILES");
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    while (hold && strcmp(thread, "policy-compile") == 0 && access(hold, F_OK) == 0) usleep(5000);
    return syscall(SYS_socketpair, domain, type, protocol, pair);
}
