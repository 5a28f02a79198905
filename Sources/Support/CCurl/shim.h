// The part of libcurl that Holdfast calls. The Swift runtime depends on libcurl.so.4 but not on its headers, so
// declaring the API here saves users from installing them. The constants are part of libcurl's ABI, and never change.
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <time.h>

typedef struct CurlEasy CurlEasy;
typedef struct CurlMulti CurlMulti;
typedef struct CurlShare CurlShare;
typedef struct CurlList CurlList;
typedef struct {
    int kind;
    CurlEasy *easy;
    union {
        void *unused;
        int result;
    };
} CurlMessage;
// The beginning of `struct curl_sockaddr`.
typedef struct {
    int family, type, protocol;
} CurlAddress;
typedef size_t (*CurlReceiver)(const uint8_t *bytes, size_t size, size_t count, void *context);

#define CURL_GLOBAL_DEFAULT 3L
#define CURL_ERROR_SIZE 256
#define CURLE_GOT_NOTHING 52
#define CURLMOPT_MAXCONNECTS 6
#define CURLINFO_RESPONSE_CODE 0x200002
#define CURLINFO_SIZE_UPLOAD_T 0x600007
#define CURLOPT_POSTFIELDSIZE 60
#define CURLOPT_FRESH_CONNECT 74
#define CURLOPT_CONNECTTIMEOUT 78
#define CURLOPT_NOSIGNAL 99
#define CURLOPT_SUPPRESS_CONNECT_HEADERS 265
#define CURLOPT_QUICK_EXIT 322
#define CURLOPT_WRITEDATA 10001
#define CURLOPT_URL 10002
#define CURLOPT_ERRORBUFFER 10010
#define CURLOPT_USERAGENT 10018
#define CURLOPT_HTTPHEADER 10023
#define CURLOPT_KEYPASSWD 10026
#define CURLOPT_HEADERDATA 10029
#define CURLOPT_CUSTOMREQUEST 10036
#define CURLOPT_CAINFO 10065
#define CURLOPT_CAPATH 10097
#define CURLOPT_SHARE 10100
#define CURLOPT_COPYPOSTFIELDS 10165
#define CURLOPT_WRITEFUNCTION 20011
#define CURLOPT_HEADERFUNCTION 20079
#define CURLOPT_OPENSOCKETFUNCTION 20163
#define CURLOPT_SSLCERT_BLOB 40291
#define CURLOPT_SSLKEY_BLOB 40292
#define CURLOPT_CAINFO_BLOB 40309
#define CURL_BLOB_COPY 1
#define CURLSHOPT_SHARE 1
#define CURL_LOCK_DATA_DNS 3
#define CURL_LOCK_DATA_CONNECT 5

int curl_global_init(long flags);
time_t curl_getdate(const char *text, const time_t *unused);
CurlList *curl_slist_append(CurlList *list, const char *line);
void curl_slist_free_all(CurlList *list);

CurlEasy *curl_easy_init(void);
void curl_easy_cleanup(CurlEasy *easy);
int curl_easy_setopt(CurlEasy *easy, int option, ...);
int curl_easy_getinfo(CurlEasy *easy, int info, ...);
const char *curl_easy_strerror(int result);

CurlMulti *curl_multi_init(void);
int curl_multi_cleanup(CurlMulti *multi);
int curl_multi_setopt(CurlMulti *multi, int option, ...);
int curl_multi_add_handle(CurlMulti *multi, CurlEasy *easy);
int curl_multi_remove_handle(CurlMulti *multi, CurlEasy *easy);
int curl_multi_perform(CurlMulti *multi, int *running);
int curl_multi_poll(CurlMulti *multi, void *descriptors, unsigned count, int milliseconds, int *ready);
int curl_multi_wakeup(CurlMulti *multi);
CurlMessage *curl_multi_info_read(CurlMulti *multi, int *left);

CurlShare *curl_share_init(void);
int curl_share_cleanup(CurlShare *share);
int curl_share_setopt(CurlShare *share, int option, ...);

// Swift cannot call variadic functions.

static inline int holdfast_curl_share(CurlShare *share, int data) {
    return curl_share_setopt(share, CURLSHOPT_SHARE, data);
}

static inline int holdfast_curl_set_blob(CurlEasy *easy, int option, const void *bytes, size_t count) {
    struct { const void *bytes; size_t count; unsigned flags; } blob = {bytes, count, CURL_BLOB_COPY};
    return curl_easy_setopt(easy, option, &blob);
}

static inline int holdfast_curl_set_number(CurlEasy *easy, int option, long value) {
    return curl_easy_setopt(easy, option, value);
}

static inline int holdfast_curl_set_pointer(CurlEasy *easy, int option, const void *value) {
    return curl_easy_setopt(easy, option, value);
}

static inline int holdfast_curl_set_receiver(CurlEasy *easy, int option, CurlReceiver value) {
    return curl_easy_setopt(easy, option, value);
}

static inline int holdfast_curl_open_socket(void *context, int purpose, CurlAddress *address) {
    return socket(address->family, address->type | SOCK_CLOEXEC, address->protocol);
}

// Without this, a child process would inherit the connections, and keep them open.
static inline int holdfast_curl_close_on_exec(CurlEasy *easy) {
    return curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, holdfast_curl_open_socket);
}

static inline int holdfast_curl_keep_connections(CurlMulti *multi, long count) {
    return curl_multi_setopt(multi, CURLMOPT_MAXCONNECTS, count);
}

static inline long holdfast_curl_status(CurlEasy *easy) {
    long status = 0;
    curl_easy_getinfo(easy, CURLINFO_RESPONSE_CODE, &status);
    return status;
}

static inline int64_t holdfast_curl_sent_bytes(CurlEasy *easy) {
    int64_t bytes = 0;
    curl_easy_getinfo(easy, CURLINFO_SIZE_UPLOAD_T, &bytes);
    return bytes;
}
