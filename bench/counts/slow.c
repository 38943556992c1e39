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

/* Valgrind executes a command of vgdb only while a thread runs. Waiting in slices lets that happen without a tick, whose instructions would be counted. */
enum { SLICE_MS = 50 };

int epoll_wait(int poll, void *events, int count, int ms) {
  int left = ms > 0 ? (ms < 1000 ? ms : 1000) * FACTOR : ms;
  for (; left > SLICE_MS; left -= SLICE_MS) {
    int ready = syscall(SYS_epoll_pwait, poll, events, count, SLICE_MS, 0, 8);
    if (ready != 0) return ready;
  }
  return syscall(SYS_epoll_pwait, poll, events, count, left, 0, 8);
}
