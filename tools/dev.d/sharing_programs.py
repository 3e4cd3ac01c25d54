# SPDX-License-Identifier: Apache-2.0
"""The programs that `tools/dev bench sharing` measures. Each takes its number of tasks as its last argument."""

POOL = """
import concurrent.futures, multiprocessing, sys, time
def task(number):
    end = time.process_time() + 0.3
    while time.process_time() < end:
        sum(range(200_000))
    return number * number
multiprocessing.set_start_method("fork")
with {} as pool:
    print(sum(pool.map(task, range(int(sys.argv[1])), chunksize=1)))
"""

MCLAPPLY = """
task <- function(number) {
  end <- sum(proc.time()[1:2]) + 0.3
  while (sum(proc.time()[1:2]) < end) for (i in 1:200000) sqrt(i)
  number * number
}
cat(sum(unlist(parallel::mclapply(seq_len(as.integer(commandArgs(TRUE)[1])), task, mc.cores = 4))))
"""

COUNTER = r"""
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
int main(int count, char** words) {
  _Atomic long* counter = mmap(0, 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
  const int child = fork();
  for (long left = atol(words[count - 1]) * 3000000; left > 0; --left) ++*counter;
  if (child != 0 && wait(0) == child) printf("%ld\n", *counter);
}
"""

# Each of four workers fills its part of one array slice by slice, and reads all of another for each slice. The latter
# is the file that is named, or else anonymous memory. Both have the same size.
ARRAY_BYTES = 256 << 20
ARRAYS = f"enum {{ kWords = {ARRAY_BYTES} / 8 }};" + r"""
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>
typedef unsigned long Word;
static Word* share(Word words) { return mmap(0, 8 * words, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0); }
int main(int count, char** words) {
  const long part = atol(words[count - 1]), slice = kWords / (4 * part);
  Word* in = count > 2 ? mmap(0, 8L * kWords, PROT_READ, MAP_SHARED, open(words[1], O_RDONLY), 0) : share(kWords);
  Word *out = share(kWords), sum = 0;
  for (Word i = 0; count == 2 && i < kWords; ++i) in[i] = i * i;
  for (long worker = 0; worker < 4; ++worker) {
    if (fork() != 0) continue;
    for (long at = worker * part; at < (worker + 1) * part; ++at) {
      Word hash = at;
      for (Word i = 0; i < kWords; ++i) hash = ((hash ^ in[i]) * 0x9e3779b97f4a7c15) ^ (hash >> 29);
      for (long i = at * slice; i < (at + 1) * slice; ++i) out[i] = hash + in[i];
    }
    return 0;
  }
  while (wait(0) > 0) continue;
  for (long at = 0; at < kWords; ++at) sum = 31 * sum + out[at];
  printf("%lu\n", sum);
}
"""

# The same with NumPy, in a pool. A task reads all of one array and writes its slice of another.
NUMPY = f"WORDS = {ARRAY_BYTES} // 8" + """
import multiprocessing, sys, zlib, numpy
source, result = (numpy.frombuffer(multiprocessing.RawArray("d", WORDS)) for _ in range(2))
source[:] = numpy.arange(WORDS)
tasks = int(sys.argv[1])
def task(number):
    total = sum(numpy.log(block + number + 1).sum() for block in numpy.split(source, 4096))
    part = slice(number * (WORDS // tasks), (number + 1) * (WORDS // tasks))
    result[part] = source[part] / total
multiprocessing.set_start_method("fork")
with multiprocessing.Pool(4) as pool:
    pool.map(task, range(tasks), chunksize=1)
print(zlib.adler32(result))
"""

# A task is a fixed amount of work here, because a rank that waits uses CPU time too.
WORK = r"""
#include <stdio.h>
#include <stdlib.h>
static unsigned long work(unsigned long state) {
  for (long i = 0; i < 150000000; ++i) state = (state * 0x9e3779b97f4a7c15 + 1) ^ (state >> 29);
  return state;
}
"""

MPI = WORK + r"""
#include <mpi.h>
int main(int count, char** words) {
  int rank;
  unsigned long sum = 0;
  MPI_Init(&count, &words);
  MPI_Comm_rank(MPI_COMM_WORLD, &rank);
  for (long round = atol(words[count - 1]) / 4; round > 0; --round) {
    const unsigned long own = work(sum + rank);
    MPI_Allreduce(&own, &sum, 1, MPI_UNSIGNED_LONG, MPI_SUM, MPI_COMM_WORLD);
  }
  if (rank == 0) printf("%lu\n", sum);
  MPI_Finalize();
}
"""

# The master hands each worker its next task when it has answered the last.
PVM = WORK + r"""
#include <pvm3.h>
static void send_word(int to, unsigned long word) {
  pvm_initsend(PvmDataDefault);
  pvm_pkbyte((char*)&word, sizeof word, 1);
  pvm_send(to, 1);
}
static unsigned long receive_word(int* from) {
  unsigned long word = 0;
  int bytes, tag;
  if (pvm_bufinfo(pvm_recv(-1, 1), &bytes, &tag, from) < 0) exit(1);
  pvm_upkbyte((char*)&word, sizeof word, 1);
  return word;
}
int main(int count, char** words) {
  int from, workers[4];
  unsigned long task, sum = 0;
  if (count == 1) {
    while ((task = receive_word(&from)) != 0) send_word(from, work(task));
    return pvm_exit();
  }
  long left = atol(words[1]);
  if (pvm_spawn(words[0], 0, PvmTaskDefault, "", 4, workers) != 4) return 1;
  for (int i = 0; i < 4; ++i) send_word(workers[i], left--);
  for (long open = atol(words[1]); open > 0; --open) {
    sum += receive_word(&from);
    send_word(from, left > 0 ? left-- : 0);
  }
  printf("%lu\n", sum);
  return pvm_exit();
}
"""

# pvmd prints the name of its socket when it is ready.
WITH_PVMD = """
export PVM_ALLOW_ROOT=yes PVM_TMP="${0%/*}"
coproc { exec pvmd -nlocalhost; }
daemon=$COPROC_PID
read -r <&"${COPROC[0]}"
"$0" "$1"
status=$?
kill "$daemon"
wait
exit "$status"
"""
