# SPDX-License-Identifier: Apache-2.0
"""The jobs of `tools/dev bench parallel`. At size 1, each takes roughly 12 s of CPU time and needs no network."""
import random
import subprocess
import wave
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

C_SOURCE = "".join(f"#include <{name}.h>\n" for name in "stdio stdlib string math signal unistd pthread time".split())
C_SOURCE += "".join(f"double f{i}(double* a, int n) {{ double s = 0; for (int i = 1; i < n; ++i) "
                    f"s += a[i] > {i} ? sin(a[i - 1]) : printf(\"%d\", i); return s; }}\n" for i in range(30))
CPP_SOURCE = "".join(f"#include <{name}>\n" for name in "algorithm iostream map sstream string vector".split())
CPP_SOURCE += 'void f(std::map<std::string, std::vector<int>>& m) { std::sort(m["a"].begin(), m["a"].end()); }\n'
CPP_FILES = 16
IMPORTS = "import argparse, asyncio, decimal, email.message, json, logging, sqlite3, ssl, unittest"
MAKEFILE = """all: $(patsubst %.c,%.o,$(wildcard *.c)) $(patsubst %.cpp,%.o,$(wildcard *.cpp))
CFLAGS = -O2
"""
CMAKE_LISTS = """cmake_minimum_required(VERSION 3.16)
project(job CXX)
file(GLOB sources *.cpp)
add_library(job STATIC ${sources})
"""
RUST_FUNCTION = """pub fn f%d(words: &[String]) -> String {
    let mut seen = std::collections::BTreeMap::new();
    for word in words { *seen.entry(word.clone()).or_insert(%du64) += 1; }
    let mut all: Vec<_> = seen.into_iter().collect();
    all.sort_by_key(|pair| pair.1);
    format!("{:?}", all)
}
"""
TESTS = """import pytest
@pytest.mark.parametrize("n", range(4))
def test_squares(n):
    n += 2_000_000
    assert sum(i * i for i in range(n)) == (n - 1) * n * (2 * n - 1) // 6
"""
JOBLIB = """import joblib, numpy
def work(data, n): return sum(float(numpy.sin(part + n).sum()) for part in list(data) * 12)
data = numpy.random.default_rng(1).random((100, 20_000))
print(joblib.Parallel(n_jobs=4)(joblib.delayed(work)(data, n) for n in range(%d)))
"""
SHARED_MEMORY = """import multiprocessing, numpy
from multiprocessing.shared_memory import SharedMemory
def view(memory): return numpy.ndarray((100, 20_000), buffer=memory.buf)
def attach(name):
    global attached
    attached = SharedMemory(name)
def work(n): return sum(float(numpy.sin(part + n).sum()) for part in list(view(attached)) * 12)
made = SharedMemory(create=True, size=16_000_000)
numpy.random.default_rng(1).random(out=view(made))
with multiprocessing.get_context("fork").Pool(4, attach, [made.name]) as pool: print(pool.map(work, range(%d), 1))
made.unlink()
"""
SUBSHELLS = """for n in $(seq %d); do
  (for ((i = 0; i < 60000; i++)); do ((sum += i * n)); done; echo $sum >$n.out) &
  ((n < 8)) || wait -n
done
wait
"""
FORKS = """import os, random
table = random.Random(1).randbytes(20_000_000)
for n in range(count := %d):
    if os.fork() == 0:
        with open(f"{n}.out", "w") as out: print(sum(table[i] * n for i in range(0, len(table), 3)), file=out)
        os._exit(0)
    if n >= 7: os.wait()
for _ in range(min(count, 7)): os.wait()
"""
TINY_TASKS = """import multiprocessing
def work(n): return sum(range(n %% 500))
with multiprocessing.get_context("fork").Pool(4) as pool: print(sum(pool.imap_unordered(work, range(%d))))
"""
LOGGERS = """import multiprocessing
def work(n):
    with open(f"{n}.out", "w", buffering=1) as log:
        for step in range(%d): print(step, sum(range(15_000)), file=log)
with multiprocessing.get_context("fork").Pool(4) as pool: pool.map(work, range(4), 1)
"""
DATASET = """import glob, multiprocessing
def work(path): return sum(byte * byte for byte in open(path, "rb").read() * 5)
with multiprocessing.get_context("fork").Pool(4) as pool: print(pool.map(work, sorted(glob.glob("samples/*"))))
"""
LARGE_RESULTS = """import multiprocessing
def work(n): return sum(range(4_000_000 + n)).to_bytes(8, "big") * 500_000
with multiprocessing.get_context("fork").Pool(4) as pool: print([part[:8] for part in pool.imap(work, range(%d))])
"""
PHASES = """import multiprocessing
def work(n): return sum(i * i for i in range(n))
with multiprocessing.get_context("fork").Pool(4) as pool:
    print(pool.map(work, [10] * 6000, 1), pool.map(work, [2_000_000] * %d, 1))
"""
PLOTS = """import multiprocessing, numpy
from matplotlib.figure import Figure
def plot(n):
    figure = Figure()
    figure.add_subplot(title=f"plot {n}").plot(numpy.sin(numpy.arange(3000) * (n + 1) / 99))
    figure.savefig(f"{n}.png")
with multiprocessing.get_context("fork").Pool(4) as pool: pool.map(plot, range(%d), 1)
"""
REPORTS = """import os
total = sum(i * i for i in range(8_000_000))
for line in range(5000): os.write(1, b"%d %d\\n" % (line, total))
"""
JAVA = """class Job { public static void main(String[] words) {
    long sum = Long.parseLong(words[0]);
    for (long i = 0; i < 200_000_000; ++i) sum = 31 * sum + (sum >> 7) + i;
    System.out.println(sum);
} }
"""
CONFIGURE_AC = "AC_INIT(job, 1)\nLT_INIT\nAC_CHECK_FUNCS(fork mmap)\nAC_CONFIG_HEADERS(config.h)\nAC_OUTPUT\n"


@dataclass(frozen=True)
class Inputs:
    """Writes the files for one run. A larger size means more pieces of work, and not larger ones."""
    directory: Path
    chance: random.Random
    size: float

    def count(self, usual: int) -> int:
        return max(1, round(usual * self.size))

    def paths(self, pattern: str, usual: int) -> list[Path]:
        return [self.directory / (pattern % number) for number in range(self.count(usual))]

    def sources(self, pattern: str, usual: int, text: str) -> None:
        (self.directory / "Makefile").write_text(MAKEFILE)
        for path in self.paths(pattern, usual):
            path.write_text(f"{text}int {path.stem}_mark = {self.chance.randrange(10**6)};\n")

    def c(self) -> None:
        self.sources("f%d.c", 3 * CPP_FILES, C_SOURCE)

    def small_c(self) -> None:
        self.sources("f%d.c", 120, C_SOURCE.partition("double f6(")[0])

    def programs(self) -> None:
        self.sources("f%d.c", 40, C_SOURCE.partition("double f12(")[0] + "int main() {}\n")

    def cpp(self) -> None:
        self.sources("f%d.cpp", CPP_FILES, CPP_SOURCE)
        (self.directory / "CMakeLists.txt").write_text(CMAKE_LISTS)

    def crates(self) -> None:
        (self.directory / "Cargo.toml").write_text('[workspace]\nmembers = ["part*"]\n')
        for crate in self.paths("part%d", 12):
            (crate / "src").mkdir(parents=True)
            (crate / "Cargo.toml").write_text(f'[package]\nname = "{crate.name}"\nversion = "1.0.0"\n')
            functions = (RUST_FUNCTION % (number, self.chance.randrange(10**6)) for number in range(2))
            (crate / "src/lib.rs").write_text("".join(functions))

    def tests(self) -> None:
        for path in self.paths("test_%d.py", 24):
            path.write_text(TESTS)

    def sounds(self) -> None:
        for path in self.paths("%d.wav", 24):
            with wave.open(str(path), "wb") as file:
                file.setparams((2, 2, 44100, 0, "NONE", ""))
                file.writeframes(self.chance.randbytes(5_000_000))

    def compressed_sounds(self) -> None:
        self.sounds()
        subprocess.run(["flac", "--silent", "-0", "--delete-input-file", *self.directory.glob("*.wav")], check=True)

    def films(self) -> None:
        first, *others = self.paths("%d.mp4", 16)
        subprocess.run(["ffmpeg", "-nostdin", "-v", "error", "-f", "lavfi", "-i", "testsrc2=d=3:s=640x360", first],
                       check=True)
        for path in others:
            path.write_bytes(first.read_bytes())

    def pictures(self) -> None:
        for path in self.paths("%d.ppm", 44):
            path.write_bytes(b"P6 1600 1200 255\n" + self.chance.randbytes(3 * 1600 * 1200))

    def joblib(self) -> None:
        (self.directory / "job.py").write_text(JOBLIB % self.count(24))

    def shared_memory(self) -> None:
        (self.directory / "job.py").write_text(SHARED_MEMORY % self.count(32))

    def subshells(self) -> None:
        (self.directory / "job.sh").write_text(SUBSHELLS % self.count(64))

    def forks(self) -> None:
        (self.directory / "job.py").write_text(FORKS % self.count(28))

    def plots(self) -> None:
        (self.directory / "job.py").write_text(PLOTS % self.count(100))

    def tiny_tasks(self) -> None:
        (self.directory / "job.py").write_text(TINY_TASKS % self.count(50_000))

    def large_results(self) -> None:
        (self.directory / "job.py").write_text(LARGE_RESULTS % self.count(100))

    def numbers(self) -> None:
        (self.directory / "in").write_text(self.chance.randbytes(self.count(24) << 20).hex("\n", 30))

    def phases(self) -> None:
        (self.directory / "job.py").write_text(PHASES % self.count(48))

    def reports(self) -> None:
        (self.directory / "job.py").write_text(REPORTS)
        (self.directory / "list").write_text("task\n" * self.count(12))

    def java(self) -> None:
        (self.directory / "Job.java").write_text(JAVA)
        subprocess.run(["javac", "Job.java"], cwd=self.directory, check=True)
        (self.directory / "list").write_text("".join(f"{number}\n" for number in range(self.count(24))))

    def erlang(self) -> None:
        for path in self.paths("m%d.erl", 30):
            path.write_text(f"-module({path.stem}).\n")

    def loggers(self) -> None:
        (self.directory / "job.py").write_text(LOGGERS % self.count(8000))

    def dataset(self) -> None:
        (self.directory / "job.py").write_text(DATASET)
        (self.directory / "samples").mkdir()
        for path in self.paths("samples/%06d.dat", 8000):
            path.write_bytes(self.chance.randbytes(4000))

    def tree(self) -> None:
        for folder in self.paths("tree/%d", 1000):
            folder.mkdir(parents=True)
            for number in range(10):
                (folder / f"{number}.txt").write_text(self.chance.randbytes(4000).hex("\n", 30))

    def configure(self) -> None:
        (self.directory / "configure.ac").write_text(CONFIGURE_AC)
        subprocess.run(["autoreconf", "--install"], cwd=self.directory, check=True, capture_output=True)

    def scripts(self) -> None:
        for path in self.paths("job%d.py", 32):
            path.write_text(f"{IMPORTS}\nopen(__file__ + '.out', 'w').write(str(sum(i * i for i in range(2_000_000))))")

    def repository(self) -> None:
        """This job is shorter than the others, so that omig's fixed costs show."""
        files = [[self.chance.randbytes(24).hex() for _ in range(400)] for _ in range(200)]
        stream = []
        for moment in range(self.count(200)):
            stream.append(f"commit refs/heads/main\ncommitter A <a@example.org> {moment} +0000\ndata 0\n")
            for number in self.chance.sample(range(len(files)), 10):
                files[number][self.chance.randrange(400)] = self.chance.randbytes(24).hex()
                stream.append(f"M 644 inline {number}.txt\ndata <<END\n" + "\n".join(files[number]) + "\nEND\n")
        origin = self.directory / "origin"
        subprocess.run(["git", "init", "-q", "--bare", "-b", "main", origin], check=True)
        subprocess.run(["git", "-C", origin, "fast-import", "--quiet"], input="".join(stream), text=True, check=True)


@dataclass(frozen=True)
class Job:
    write_inputs: Callable[[Inputs], None]
    command: str
    results: str  # These files must be the same as without omig.


# These are the jobs whose mean is reported.
USUAL = {
    "make": Job(Inputs.c, "make -s -j8", "*.o"),
    "ninja": Job(Inputs.cpp, "cmake -G Ninja -B build && ninja -j8 -C build", "build/*.a"),
    "pytest": Job(Inputs.tests, "python3 -m pytest -q -n4 >log && grep -o '[0-9]* passed' log >out", "out"),
    "lame": Job(Inputs.sounds, "parallel --will-cite -j8 lame --quiet {} {.}.mp3 ::: *.wav", "*.mp3"),
    "cargo": Job(Inputs.crates, "cargo build -q -j8 --release --offline", "target/release/*.rlib"),
    "convert": Job(Inputs.pictures, "ls *.ppm | xargs -P8 -I{} convert {} -resize 50% -sharpen 0x1 {}.jpg", "*.jpg"),
    "joblib": Job(Inputs.joblib, "python3 job.py >out", "out"),
    "shared-memory": Job(Inputs.shared_memory, "python3 job.py >out", "out"),
}
ON_FOUR = USUAL | {
    "make-c++": Job(Inputs.cpp, "make -s -j8", "*.o"),
    "python": Job(Inputs.scripts, "ls *.py | xargs -P8 -n1 python3", "*.out"),
    "make-small": Job(Inputs.small_c, "make -s -j8", "*.o"),
    "env-i": Job(Inputs.c, "env -i PATH=$PATH make -s -j8", "*.o"),
    "clang": Job(Inputs.c, "make -s -j8 CC=clang", "*.o"),
    "links": Job(Inputs.programs, "make -s -j8 LDLIBS='-static -lm' $(basename -s .c *.c)", "f*[0-9]"),
    "ffmpeg": Job(Inputs.films, "ls *.mp4 | xargs -P8 -I{} ffmpeg -v error -i {} {}.mov", "*.mov"),
    "pipelines": Job(Inputs.compressed_sounds,
                     "ls *.flac | xargs -P8 -I{} sh -c 'flac -dcs {} | lame --quiet - {}.mp3'", "*.mp3"),
    "subshells": Job(Inputs.subshells, "bash job.sh", "*.out"),
    "forks": Job(Inputs.forks, "python3 job.py", "*.out"),
    "java": Job(Inputs.java, "xargs -P8 -I{} sh -c 'java Job {} >{}.out' <list", "*.out"),
    "plots": Job(Inputs.plots, "python3 job.py", "*.png"),
    # These two make a burst of calls before or after they compute.
    "phases": Job(Inputs.phases, "python3 job.py >out", "out"),
    "reports": Job(Inputs.reports, "xargs -P4 -n1 python3 job.py <list | sort >out", "out"),
}
PINNED = {
    "pinned-lame": Job(Inputs.sounds, "ls *.wav | xargs -P8 -n1 lame --quiet", "*.mp3"),
    "pinned-flac": Job(Inputs.sounds, "ls *.wav | xargs -P8 -n1 flac --silent -8 -e", "*.flac"),
    "pinned-bzip2": Job(Inputs.sounds, "ls *.wav | xargs -P8 -n1 bzip2", "*.bz2"),
    "loggers": Job(Inputs.loggers, "python3 job.py", "*.out"),
    "dataset": Job(Inputs.dataset, "python3 job.py >out", "out"),
    "large-results": Job(Inputs.large_results, "python3 job.py >out", "out"),
    "parallel-pipe": Job(Inputs.numbers, "parallel --will-cite -k -j4 --pipe --block 2M bzip2 <in >out", "out"),
    "git": Job(Inputs.repository, "git clone -q --no-local origin copy && git -C copy gc -q", "copy/*.txt"),
    "configure": Job(Inputs.configure, "./configure -q", "config.h"),
    "shell-loop": Job(lambda _: None, "for n in $(seq 1500); do expr $n + 1; done >out", "out"),
    # Each run comes home for a call as it starts, and then has too many threads for another move to pay.
    "erlc": Job(Inputs.erlang, "ls *.erl | xargs -P8 -n1 erlc +deterministic", "*.beam"),
    # These three have a queue at home, but make too many calls to gain from another node.
    "grep": Job(Inputs.tree, "for n in 1 2 3 4; do grep -rh $n'ab.*cd' tree tree tree | sort >$n.out & done; wait",
                "*.out"),
    "checksums": Job(Inputs.tree, "find tree tree tree tree -type f | xargs -P4 -n2000 sha256sum | wc -c >out", "out"),
    "tiny-tasks": Job(Inputs.tiny_tasks, "python3 job.py >out", "out"),
}
