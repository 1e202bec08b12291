/* Delays and drops the IPv4 packets that are routed into the TUN device "uplink", and sends the rest
   out of the device "toN", where N is the last byte of their destination. Not every kernel has netem.

   Each line of input sets the conditions, and the end of the input ends the program:
   DELAY_US JITTER_US LOSS_PERCENT BYTES_MAX FORGET */
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <net/if.h>
#include <linux/if_tun.h>
#include <netinet/ip.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

/* A full queue drops packets, as that of a router does. */
enum { QUEUE_MAX = 4096, MTU = 1500, PORTS = 65536 };

static struct packet {
    long due_us, length;
    union {
        struct iphdr ip;
        unsigned char bytes[MTU];
    };
} queue[QUEUE_MAX];
static size_t first, count;
static long delay_us, jitter_us, loss_percent, bytes_max = MTU;
/* By the caller's port, which is the higher one. */
static bool is_forgotten[PORTS];

static long now_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void read_conditions(void) {
    char line[128];
    int forgets = 0;
    if (!fgets(line, sizeof line, stdin))
        exit(0);
    if (sscanf(line, "%ld %ld %ld %ld %d", &delay_us, &jitter_us, &loss_percent, &bytes_max, &forgets) != 5)
        errx(1, "cannot read %s", line);
    if (forgets)
        memset(is_forgotten, true, sizeof is_forgotten);
}

static bool passes(const struct packet *packet) {
    if (packet->length <= 0 || packet->ip.version != 4 || packet->ip.protocol != IPPROTO_TCP)
        return false;
    struct tcphdr tcp;
    memcpy(&tcp, packet->bytes + 4 * packet->ip.ihl, sizeof tcp);
    int port = ntohs(tcp.source) > ntohs(tcp.dest) ? ntohs(tcp.source) : ntohs(tcp.dest);
    if (tcp.syn)
        is_forgotten[port] = false;
    return !is_forgotten[port] && packet->length <= bytes_max && rand() % 100 >= loss_percent;
}

static void receive(int tun) {
    struct packet packet = {.due_us = now_us() + delay_us + rand() % (jitter_us + 1)};
    packet.length = read(tun, packet.bytes, MTU);
    if (count < QUEUE_MAX && passes(&packet))
        queue[(first + count++) % QUEUE_MAX] = packet;
}

static void send_first(int raw) {
    const struct packet *packet = &queue[first];
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_addr.s_addr = packet->ip.daddr};
    char device[IFNAMSIZ];
    snprintf(device, sizeof device, "to%u", ntohl(packet->ip.daddr) & 255);
    if (setsockopt(raw, SOL_SOCKET, SO_BINDTODEVICE, device, strlen(device)) == 0)
        sendto(raw, packet->bytes, packet->length, 0, (struct sockaddr *)&to, sizeof to);
    first = (first + 1) % QUEUE_MAX;
    count--;
}

int main(void) {
    struct ifreq device = {.ifr_name = "uplink", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int tun = open("/dev/net/tun", O_RDWR);
    int raw = socket(AF_INET, SOCK_RAW, IPPROTO_RAW);
    if (tun < 0 || raw < 0 || ioctl(tun, TUNSETIFF, &device) < 0)
        err(1, "cannot open the TUN device");
    /* A buffered line would be hidden from ppoll. */
    setvbuf(stdin, NULL, _IONBF, 0);

    struct pollfd sources[] = {{.fd = STDIN_FILENO, .events = POLLIN}, {.fd = tun, .events = POLLIN}};
    for (;;) {
        long now = now_us();
        while (count > 0 && queue[first].due_us <= now)
            send_first(raw);
        long wait_us = queue[first].due_us - now;
        struct timespec wait = {wait_us / 1000000, wait_us % 1000000 * 1000};
        if (ppoll(sources, 2, count > 0 ? &wait : NULL, NULL) <= 0)
            continue;
        if (sources[0].revents)
            read_conditions();
        if (sources[1].revents)
            receive(tun);
    }
}
