/* A library for LD_PRELOAD that reports the clock of the process as synchronized. It changes no clock. */
#include <string.h>
#include <sys/timex.h>
#include <time.h>

int adjtimex(struct timex *report) {
    memset(report, 0, sizeof *report);
    report->time.tv_sec = time(NULL);
    return TIME_OK;
}
