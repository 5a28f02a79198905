// The load generator of http_rates.py: tcp_client holdfast|nats|redis PORT CLIENTS SECONDS [QUERY]
//
// QUERY names the regions of Holdfast's appends, and is region=eu by default.
//
// Each client has a connection with one append of 128 bytes in flight. The program prints the number of acknowledged
// appends and the elapsed seconds, and exits with 1 at the first response that is not an acknowledgement.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

struct client {
    int socket;
    size_t filled;
    char response[4096];
};

static enum { HOLDFAST, NATS, REDIS } protocol;
static const char *query = "region=eu";

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (double)time.tv_sec + (double)time.tv_nsec / 1e9;
}

static void send_text(const struct client *client, const char *text, int length) {
    if (write(client->socket, text, (size_t)length) != length) err(1, "write");
}

static void send_append(struct client *client) {
    static long number;
    char value[129], body[256], request[512];
    for (int index = 0; index < 128; index++) value[index] = (char)('a' + rand() % 26);
    value[128] = 0;
    int size = snprintf(body, sizeof body, "{\"key\":\"key:%010ld\",\"value\":\"%s\"}", ++number, value);
    const char *http = "POST /append?%s HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%s";
    const char *xadd = "*5\r\n$4\r\nXADD\r\n$2\r\neu\r\n$1\r\n*\r\n$14\r\nkey:%010ld\r\n$128\r\n%s\r\n";
    int length;
    if (protocol == NATS) {
        length = snprintf(request, sizeof request, "PUB eu ack.%d.%d %d\r\n%s\r\n", getpid(), client->socket, size, body);
    } else if (protocol == REDIS) {
        length = snprintf(request, sizeof request, xadd, number, value);
    } else {
        length = snprintf(request, sizeof request, http, query, size, body);
    }
    send_text(client, request, length);
}

static void connect_client(struct client *client, int port) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons((uint16_t)port)};
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    client->socket = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(client->socket, (struct sockaddr *)&address, sizeof address) != 0) err(1, "connect");
    setsockopt(client->socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    if (protocol != NATS) return;
    for (char byte = 0; byte != '\n';) {
        if (read(client->socket, &byte, 1) != 1) errx(1, "NATS sent no greeting");
    }
    char text[128];
    const char *hello = "CONNECT {\"verbose\":false}\r\nSUB ack.%d.%d 1\r\n";
    send_text(client, text, snprintf(text, sizeof text, hello, getpid(), client->socket));
}

// Reads what has arrived, and returns whether the acknowledgement is complete.
static bool receive(struct client *client) {
    char *response = client->response;
    ssize_t count = read(client->socket, response + client->filled, sizeof client->response - 1 - client->filled);
    if (count <= 0) errx(1, "the connection ended after: %s", response);
    client->filled += (size_t)count;
    response[client->filled] = 0;
    if (protocol == REDIS) {
        // The new entry's ID is a bulk string, which has two lines.
        if (response[0] != '$') errx(1, "the append failed: %s", response);
        return strchr(response, '\n') != strrchr(response, '\n');
    }
    bool is_nats = protocol == NATS;
    if (!strstr(response, is_nats ? "}\r\n" : "]\n") && !strstr(response, "}\n")) return false;
    if (strstr(response, "\"error\"") || !strstr(response, is_nats ? "\"seq\":" : "\"accepted\":1")) {
        errx(1, "the append failed: %s", response);
    }
    return true;
}

int main(int count, char **arguments) {
    if (count != 5 && count != 6) errx(64, "usage: tcp_client holdfast|nats|redis PORT CLIENTS SECONDS [QUERY]");
    if (count == 6) query = arguments[5];
    protocol = strcmp(arguments[1], "nats") == 0 ? NATS : strcmp(arguments[1], "redis") == 0 ? REDIS : HOLDFAST;
    int in_flight = atoi(arguments[3]), poller = epoll_create1(0);
    struct client *clients = calloc((size_t)in_flight, sizeof *clients);
    for (int index = 0; index < in_flight; index++) {
        connect_client(&clients[index], atoi(arguments[2]));
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = &clients[index]};
        epoll_ctl(poller, EPOLL_CTL_ADD, clients[index].socket, &event);
    }
    double start = now(), end = start + atof(arguments[4]);
    for (int index = 0; index < in_flight; index++) send_append(&clients[index]);
    long acknowledged = 0;
    while (in_flight > 0) {
        struct epoll_event events[64];
        int ready = epoll_wait(poller, events, 64, 30000);
        if (ready <= 0) errx(1, "no response within 30 s");
        for (int index = 0; index < ready; index++) {
            struct client *client = events[index].data.ptr;
            if (!receive(client)) continue;
            // Forget the response now, or a PING from NATS would count the last one again.
            client->filled = 0;
            acknowledged++;
            if (now() < end) send_append(client);
            else in_flight--;
        }
    }
    printf("%ld %f\n", acknowledged, now() - start);
}
