// SPDX-License-Identifier: Apache-2.0
// One thread looks up a name while another forks. Python could not do that, because its fork holds the GIL.
#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <unistd.h>

static pthread_t looker;
static sigset_t cue;
static int error;

// The cue is a signal, because the result of a call at home would wait for the end of the fork.
static void* look(void* unused) {
  int number = 0;
  sigwait(&cue, &number);
  error = access("absent", F_OK) == 0 ? 0 : errno;
  return unused;
}

int look_up_at_sigusr1(void) {
  sigemptyset(&cue);
  sigaddset(&cue, SIGUSR1);
  pthread_sigmask(SIG_BLOCK, &cue, nullptr);
  return pthread_create(&looker, nullptr, look, nullptr);
}

// Returns its errno.
int await_lookup(void) {
  pthread_join(looker, nullptr);
  return error;
}
