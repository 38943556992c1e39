// For LD_PRELOAD: sets the wall clock, the monotonic clock and the boot time ahead by the seconds in the file MONTH_CLOCK.
//
// libfaketime can't do this for Rust: a wait with a timeout gives the kernel a monotonic deadline, which must be set back again.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// The file is mapped, so all nodes jump at the same moment.
static const volatile int64_t *ahead;
static int (*real_clock_gettime)(clockid_t, struct timespec *);
static long (*real_syscall)(long, ...);
static int (*real_timedwait)(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);

__attribute__((constructor)) static void begin(void) {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    // On x86-64, dlsym may find an older function of this name.
    real_timedwait = dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
    real_timedwait = real_timedwait ? real_timedwait : dlsym(RTLD_NEXT, "pthread_cond_timedwait");
    const char *path = getenv("MONTH_CLOCK");
    int file = path ? open(path, O_RDONLY) : -1;
    ahead = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, file, 0);
    if (ahead == MAP_FAILED) {
        perror("MONTH_CLOCK");
        abort();
    }
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = real_clock_gettime(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) {
        time->tv_sec += *ahead;
    }
    return result;
}

// The same moment by the clocks of the machine.
static struct timespec set_back(struct timespec deadline) {
    deadline.tv_sec = deadline.tv_sec > *ahead ? deadline.tv_sec - *ahead : 0;
    return deadline;
}

// The allocator's thread waits here until it gives memory back.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *until) {
    struct timespec deadline = set_back(*until);
    return real_timedwait(condition, mutex, &deadline);
}

long syscall(long number, ...) {
    long words[6];
    va_list list;
    va_start(list, number);
    for (int at = 0; at < 6; at++) {
        words[at] = va_arg(list, long);
    }
    va_end(list);
    struct timespec deadline;
    if (number == SYS_futex && (words[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && words[3]) {
        deadline = set_back(*(const struct timespec *)words[3]);
        words[3] = (long)&deadline;
    }
    return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
