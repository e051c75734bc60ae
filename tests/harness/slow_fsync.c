/* Preloaded into one node: delays each fdatasync by the milliseconds in the file $FSYNC_DELAY_FILE.
 * The file holds one native 64-bit integer. Lowering it also ends the delays that have begun. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

static const volatile int64_t *delay_ms;

__attribute__((constructor)) static void map_delay(void) {
    int file = open(getenv("FSYNC_DELAY_FILE"), O_RDONLY);
    delay_ms = mmap(NULL, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
}

int fdatasync(int file) {
    for (int64_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += 50) usleep(50000);
    return syscall(SYS_fdatasync, file);
}
