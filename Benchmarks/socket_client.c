// socket_client holdfast|redis SOCKET PROCESSES SECONDS
// Each process appends single writes over a connection of its own. Prints how many were acknowledged in a second.
#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Sends a request that begins four bytes into `bytes`, and ends the process unless it succeeds.
static void ask(int connection, int is_redis, char *bytes, int length) {
    uint32_t size = htonl(length);
    memcpy(bytes, &size, 4);
    int skipped = is_redis ? 4 : 0, total = length + 4 - skipped;
    char answer[1024] = {0};
    // Both servers send such a short answer in one piece.
    if (write(connection, bytes + skipped, total) == total && read(connection, answer, sizeof answer - 1) > 4
        && (is_redis ? answer[0] == '$' : !strncmp(answer + 4, "ok ", 3)))
        return;
    fprintf(stderr, "the request has failed: %s\n", answer + 4 - skipped);
    exit(1);
}

static double run(int is_redis, const char *path, double seconds) {
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    strncpy(address.sun_path, path, sizeof address.sun_path - 1);
    int connection = socket(AF_UNIX, SOCK_STREAM, 0);
    if (connect(connection, (struct sockaddr *)&address, sizeof address)) perror(path), exit(1);
    char bytes[512], value[129] = {0};
    memset(value, 'v', 128);
    if (!is_redis) ask(connection, 0, bytes, sprintf(bytes + 4, "hello {\"version\":1}"));
    const char *form = is_redis ? "*5\r\n$4\r\nXADD\r\n$2\r\neu\r\n$1\r\n*\r\n$14\r\nkey:%010d\r\n$128\r\n%s\r\n"
                                : "append {\"regions\":[\"eu\"]}\n{\"key\":\"key:%010d\",\"value\":\"%s\"}";
    int count = 0;
    double start = now();
    for (; now() - start < seconds; count++) ask(connection, is_redis, bytes, sprintf(bytes + 4, form, count, value));
    return count / (now() - start);
}

int main(int count, char **words) {
    if (count != 5) return 64;
    int processes = atoi(words[3]), status;
    double sum = 0, *rates = mmap(NULL, processes * sizeof(double), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    for (int index = 0; index < processes; index++) {
        if (fork()) continue;
        rates[index] = run(!strcmp(words[1], "redis"), words[2], atof(words[4]));
        return 0;
    }
    while (wait(&status) > 0)
        if (status) return 1;
    for (int index = 0; index < processes; index++) sum += rates[index];
    printf("%f\n", sum);
}
