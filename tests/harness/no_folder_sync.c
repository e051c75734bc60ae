// Preload this to make fsync of a folder fail with EINVAL, as it does on some network shares.

#include <errno.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {
    struct stat status;
    if (fstat(file, &status) != 0 || !S_ISDIR(status.st_mode)) {
        return syscall(SYS_fsync, file);
    }
    errno = EINVAL;
    return -1;
}
