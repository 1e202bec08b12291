/* Resolves a name such as "127.0.0.2.test" to the address in it. While the file exists that
   DEAD_DNS_FILE names, such a lookup fails after 10 s, as with dead name servers. An address in
   the file that NEW_DNS_FILE names replaces all answers. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fnmatch.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef int lookup(const char *, const char *, const struct addrinfo *, struct addrinfo **);

int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints, struct addrinfo **found) {
    lookup *real = (lookup *)dlsym(RTLD_NEXT, "getaddrinfo");
    const char *path = getenv("DEAD_DNS_FILE");
    if (!path || !name || fnmatch("*.test", name, 0) != 0)
        return real(name, port, hints, found);

    if (access(path, F_OK) == 0) {
        sleep(10);
        return EAI_AGAIN;
    }
    char address[64];
    snprintf(address, sizeof address, "%.*s", (int)(strlen(name) - strlen(".test")), name);
    const char *new_path = getenv("NEW_DNS_FILE");
    FILE *new_answer = new_path ? fopen(new_path, "r") : NULL;
    if (new_answer) {
        address[fread(address, 1, sizeof address - 1, new_answer)] = '\0';
        fclose(new_answer);
    }
    return real(address, port, hints, found);
}
