# SPDX-License-Identifier: Apache-2.0
"""The programs of `tools/dev bench waits`, and their inputs. They move many bytes and compute little."""
import hashlib
import random
import shutil
import wave
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Inputs:
    """Writes the files for one run. Each run has other bytes, so that no node can have them from an earlier one."""
    directory: Path
    chance: random.Random
    scale: int

    def text(self, size: int) -> str:
        """Lines repeat within a compressor's window, which keeps it fast, but no two blocks are alike."""
        lines = [f"{self.chance.randbytes(16).hex()} {self.chance.randbytes(111).hex()}\n" for _ in range(32)]
        return "".join(self.chance.choices(lines, k=size // len(lines[0])))

    def lines(self) -> None:
        (self.directory / "in").write_text(self.text(4_000_000 * self.scale))

    def sound(self) -> None:
        with wave.open(str(self.directory / "in.wav"), "wb") as file:
            file.setparams((2, 2, 44100, 0, "NONE", ""))
            file.writeframes(self.chance.randbytes(3_000_000 * self.scale))

    def picture(self) -> None:
        width, height = 1000, 500 * self.scale
        head = f"P6 {width} {height} 255\n".encode()
        (self.directory / "in.ppm").write_bytes(head + self.chance.randbytes(3 * width * height))

    def numbers(self) -> None:
        (self.directory / "in").write_bytes(self.chance.randbytes(2_000_000 * self.scale))

    def tree(self) -> None:
        """A larger tree has larger files, and as many of them."""
        for number in range(90):
            path = self.directory / f"tree/{number % 3}/{number % 9}/{number}.txt"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(self.text(8000 * self.scale))

    def sparse_tree(self) -> None:
        """Each directory has one file, and `list` has their checksums. A larger tree has more directories."""
        lines = []
        for number in range(200 * self.scale):
            name, text = f"tree/{number // 20}/{number}/page", self.text(1000)
            (self.directory / name).parent.mkdir(parents=True)
            (self.directory / name).write_text(text)
            lines.append(f"{hashlib.md5(text.encode()).hexdigest()}  {name}\n")
        (self.directory / "list").write_text("".join(lines))

    def clips(self) -> None:
        """A larger input has more files."""
        (self.directory / "clips").mkdir()
        for number in range(10 * self.scale):
            (self.directory / f"clips/{number:03}").write_bytes(self.chance.randbytes(400_000))

    def source(self, name: str, headers: str, function: str) -> None:
        lines = [f"#include <{header}>" for header in headers.split()]
        lines += [function % (number, self.chance.randrange(10**6)) for number in range(10 * self.scale)]
        (self.directory / name).write_text("\n".join(lines) + "\n")

    def c(self) -> None:
        self.source("in.c", "math.h stdio.h stdlib.h string.h unistd.h", 'int f%d(void) { return puts("%d"); }')

    def cpp(self) -> None:
        self.source("in.cpp", "string vector", 'std::string f%d() { return "%d"; }')

    def rust(self) -> None:
        self.source("job.rs", "", 'pub fn f%d(n: u32) { println!("{}", n ^ %d); }')


@dataclass(frozen=True)
class Program:
    write_inputs: Callable[[Inputs], None]
    command: str  # It leaves its result in the file `out`.


PROGRAMS = {
    "lame": Program(Inputs.sound, "lame --quiet -q 9 --noreplaygain in.wav out"),
    "flac": Program(Inputs.sound, "flac --silent -o out in.wav"),
    "gzip": Program(Inputs.lines, "gzip -1 -n <in >out"),
    "xz": Program(Inputs.lines, "xz -0 -T2 -c in >out"),
    "zstd": Program(Inputs.lines, "zstd -q -1 -T2 in -o out"),
    "pigz": Program(Inputs.lines, "pigz -1 -n -p2 -c in >out"),
    "awk": Program(Inputs.lines, "awk '{ print $2, $1 }' in >out"),
    "gcc": Program(Inputs.c, "gcc -c in.c -o out"),
    "g++": Program(Inputs.cpp, "g++ -c in.cpp -o out"),
    "rustc": Program(Inputs.rust, 'rustc --crate-type lib --remap-path-prefix "$PWD=." job.rs -o out'),
    "imagemagick": Program(Inputs.picture, "convert in.ppm -flip bmp:out"),
    "numpy": Program(Inputs.numbers, "python3 -c \"import numpy; (numpy.fromfile('in', 'u4') // 3).tofile('out')\""),
    "octave": Program(Inputs.numbers, "octave-cli --norc --no-history --quiet --eval \"x = fread(fopen('in'), Inf, "
                      "'uint32'); f = fopen('out', 'w'); fwrite(f, x / 3, 'uint32'); fclose(f);\""),
    "grep": Program(Inputs.tree, "grep -r abcd tree >out"),
    "zstd-16": Program(Inputs.lines, "zstd -q -1 -T16 in -o out"),
    "glob": Program(Inputs.tree, "python3 -c \"import glob; print(len(glob.glob('tree/**', recursive=True)))\" >out"),
    "ls": Program(Inputs.tree, "ls -lR --time-style=+ tree >out"),
    "grep-sparse": Program(Inputs.sparse_tree, "grep -r abcd tree >out"),
    "md5sum-c": Program(Inputs.sparse_tree, "md5sum -c --quiet list >out"),
    "cksum": Program(Inputs.clips, "cksum clips/* >out"),
    "sox": Program(Inputs.sound, "sox -R in.wav -t wav out reverse"),
    "ruby": Program(Inputs.lines, "ruby -rjson -e 'puts ARGF.count.to_json' in >out"),
    "node": Program(Inputs.lines, f"{shutil.which('node') or 'node'} -e \"stream.pipeline(fs.createReadStream('in'), "
                    "zlib.createGzip({level: 1}), fs.createWriteStream('out'), assert.ifError)\""),
    "jar": Program(Inputs.lines, "jar --create --no-manifest --no-compress --date 2020-01-01T00:00:00Z in >out"),
}
