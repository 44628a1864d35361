/* Records who works on which key in a Kubernetes cluster.
 *
 * `witness ADDRESS` is the job under `baton run`. It sends "KEY TOKEN POD" to the journal at that
 * address ten times a second. `witness` is the journal. It prints each message after its time of
 * arrival, so the machines need neither a shared disk nor synchronized clocks.
 */
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int work(int fd, struct sockaddr_in *journal) {
    if (connect(fd, (struct sockaddr *)journal, sizeof *journal)) return 1;
    for (;; usleep(100000))
        dprintf(fd, "%s %s %s", getenv("BATON_KEY"), getenv("BATON_FENCING_TOKEN"),
                getenv("HOSTNAME"));
}

static int record(int fd, struct sockaddr_in *address) {
    /* While nobody works, lines without a message show that time passes. */
    struct timeval timeout = {.tv_usec = 200000};
    if (setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout)) return 1;
    if (bind(fd, (struct sockaddr *)address, sizeof *address)) return 1;
    for (;;) {
        char message[256];
        struct timespec now;
        int length = recv(fd, message, sizeof message, 0);
        clock_gettime(CLOCK_MONOTONIC, &now);
        dprintf(1, "%.3f %.*s\n", now.tv_sec + now.tv_nsec / 1e9, length > 0 ? length : 0, message);
    }
}

int main(int argc, char **argv) {
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(7000)};
    if (argc == 1) return record(fd, &address);
    return inet_aton(argv[1], &address.sin_addr) ? work(fd, &address) : 1;
}
