// A name service module that knows the host `module.test`. Like a real one in a static program, it ends muster when
// muster loads it.
#define _GNU_SOURCE
#include <errno.h>
#include <netdb.h>
#include <nss.h>
#include <signal.h>
#include <string.h>

__attribute__((constructor)) static void loaded(void) {
    if (strcmp(program_invocation_short_name, "muster") == 0) raise(SIGFPE);
}

enum nss_status _nss_probe_gethostbyname2_r(const char *name, int family, struct hostent *host, char *buffer, size_t bytes,
                                            int *error, int *host_error) {
    // The store listens only on the second address.
    static char first[] = {127, 0, 0, 2}, second[] = {127, 0, 0, 1}, *addresses[] = {first, second, NULL}, *aliases[] = {NULL};
    if (family != AF_INET || strcmp(name, "module.test") != 0) {
        *host_error = HOST_NOT_FOUND;
        return NSS_STATUS_NOTFOUND;
    }
    *host = (struct hostent){"module.test", aliases, AF_INET, sizeof first, addresses};
    return NSS_STATUS_SUCCESS;
}
