/* Valgrind makes a node slow, so the node gets a slow clock. Otherwise its ticks would be most of the count.
   Compile with -DFACTOR=N for a clock that is N times slower. */
#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = syscall(SYS_clock_gettime, clock, time);
  if (clock == CLOCK_MONOTONIC) {
    long nanoseconds = (time->tv_sec * 1000000000L + time->tv_nsec) / FACTOR;
    time->tv_sec = nanoseconds / 1000000000;
    time->tv_nsec = nanoseconds % 1000000000;
  }
  return result;
}

int epoll_wait(int poll, void *events, int count, int ms) {
  return syscall(SYS_epoll_pwait, poll, events, count, ms > 0 ? (ms < 1000 ? ms : 1000) * FACTOR : ms, 0, 8);
}
