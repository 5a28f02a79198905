// A member that test_outbox.py drives. Its argument has the options, and its log goes to standard error.
//
// Each line of the input is "begin", "end", "commit" or a request, and gets one line of JSON as its response.

#include "host.h"

static void print_log(uintptr_t context, int level, const char *line) {
    (void)context;
    fprintf(stderr, "%d %s\n", level, line);
}

int main(int count, char **arguments) {
    static host self = {.lock = PTHREAD_MUTEX_INITIALIZER};
    static const char *const queue[] = {"controller"};
    CHECK(count == 2);
    OK(holdfast_open(arguments[1], print_log, 0, &self.plug));
    OK(holdfast_connect(self.plug, propose, is_leading, (uintptr_t)&self));
    char line[1024];
    while (fgets(line, sizeof line, stdin)) {
        line[strcspn(line, "\n")] = 0;
        holdfast_error *error = NULL;
        char *response = NULL;
        uint64_t epoch = 0;
        if (strcmp(line, "begin") == 0) {
            error = holdfast_begin_write(self.plug, &epoch);
        } else if (strcmp(line, "end") == 0) {
            holdfast_end_write(self.plug);
        } else if (strcmp(line, "commit") == 0) {
            commit(&self, (holdfast_write){.key = "k", .key_size = 1}, queue, 1);
        } else {
            error = holdfast_call(self.plug, line, &response);
        }
        if (error) {
            puts(error->json);
        } else if (response) {
            fputs(response, stdout);
        } else {
            printf("{\"epoch\":%llu}\n", (unsigned long long)epoch);
        }
        fflush(stdout);
        holdfast_free(error);
        holdfast_free(response);
    }
    stop(&self);
    return 0;
}
