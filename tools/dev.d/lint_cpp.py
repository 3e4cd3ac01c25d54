# SPDX-License-Identifier: Apache-2.0
"""Runs clang-tidy on C and C++ files, with the flags that the build uses for them.

clang-tidy spends nearly all its time in the headers of the standard library, Asio, JSON and GoogleTest. Files that use
the same libraries are therefore checked in batches, each as one translation unit that reads those headers once.
"""
import json
import os
import re
import shlex
import subprocess
import tempfile
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

Flags = tuple[str, ...]

CLANG_TIDY = "clang-tidy-22"
BATCH_SIZE = 40  # Source files in a batch; headers do not count.
# Flags that change what the code means. Warnings are the compiler's business, and clang rejects some of GCC's flags.
MEANINGFUL = re.compile(r"-std=|-[DUI]|-isystem|-pthread|-ffreestanding|-fno-exceptions|-fno-rtti")
# An unqualified name that a line defines at namespace scope.
DEFINED = re.compile(r"^(?:(?:class|struct|enum class) (\w+)(?!\w|::)"
                     r"|(?!namespace|using|TEST)[a-zA-Z][^(={\n]*? (\w+) ?[(={])", re.MULTILINE)
PRIVATE_FOLDER = re.compile(r"-I.*\.p$")


def meaningful_flags(command: str) -> Flags:
    words = shlex.split(command.replace(" -isystem ", " -isystem"))
    return tuple(word for word in words if MEANINGFUL.match(word) and not PRIVATE_FOLDER.match(word))


def flags_of_sources(build: Path) -> dict[str, Flags]:
    """Maps each compiled file to its flags. Members of a unity file get that file's flags."""
    flags: dict[str, Flags] = {}
    for entry in json.loads((build / "compile_commands.json").read_text()):
        sources = [build / entry["file"]]
        if re.search(r"-unity\d+\.cpp$", entry["file"]):
            sources = [Path(name) for name in re.findall(r"#include<(.*)>", sources[0].read_text())]
        for source in sources:
            if source.suffix in (".c", ".cpp"):
                flags.setdefault(os.path.relpath(source), meaningful_flags(entry["command"]))
    return flags


def flags_for(name: str, known: dict[str, Flags]) -> Flags:
    """Headers, and sources that this configuration does not build, borrow the flags of the nearest source."""
    if name in known:
        return known[name]
    suffix = ".c" if name.endswith(".c") else ".cpp"
    candidates = (source for source in known if source.endswith(suffix))
    return known[max(candidates, key=lambda source: len(os.path.commonprefix([source, name])))]


def family_of(name: str, flags: Flags) -> Flags:
    """Files of one family can be compiled with all of their flags together."""
    if name.endswith(".c") or "-ffreestanding" in flags or "-DOMIG_PRETEND_KERNEL" in flags:
        return flags
    return tuple(library for library in ("BOOST", "GTEST") if any(library in flag for flag in flags))[:1]


def without_clashes(sources: list[str]) -> list[list[str]]:
    """Divides the sources so that no two in a part seem to define the same name."""
    parts: list[tuple[list[str], set[str]]] = []
    for source in sources:
        defined = {"".join(groups) for groups in DEFINED.findall(Path(source).read_text())}
        part = next((part for part in parts if len(part[0]) < BATCH_SIZE and not part[1] & defined), None)
        if part is None:
            parts.append(([], set()))
            part = parts[-1]
        part[0].append(source)
        part[1].update(defined)
    return [members for members, _ in parts]


def batches(names: list[str], known: dict[str, Flags]) -> list[tuple[list[str], Flags]]:
    families: dict[Flags, list[str]] = defaultdict(list)
    for name in names:
        families[family_of(name, flags_for(name, known))].append(name)
    found = []
    for members in families.values():
        flags = tuple(dict.fromkeys(flag for name in members for flag in flags_for(name, known)))
        parts = without_clashes([name for name in members if not name.endswith(".h")]) or [[]]
        parts[0][:0] = [name for name in members if name.endswith(".h")]
        found += [(part, flags) for part in parts]
    return sorted(found, key=lambda batch: -len(batch[0]))


def run_clang_tidy(batch: list[str], flags: Flags, build: Path) -> str:
    """Returns the findings in the batch's own files, or an empty string if there are none."""
    own_files = "(^|/)(" + "|".join(re.escape(name) for name in batch) + ")$"
    with tempfile.NamedTemporaryFile("w", suffix=".c" if batch[0].endswith(".c") else ".cpp", dir=build) as unit:
        unit.writelines(f'#include "{os.path.abspath(name)}"\n' for name in batch)
        unit.flush()
        done = subprocess.run(
            [CLANG_TIDY, "--quiet", f"--config-file={os.path.abspath('.clang-tidy')}", f"--header-filter={own_files}",
             unit.name, "--", "-w", "-ferror-limit=0", *flags], cwd=build, capture_output=True, text=True, check=False)
    if done.returncode == 0:
        return ""
    return done.stdout or done.stderr or f"clang-tidy ended with status {done.returncode} on {' '.join(batch)}\n"


def check_batch(batch: list[str], flags: Flags, build: Path) -> str:
    findings = run_clang_tidy(batch, flags, build)
    errors = "\n".join(line for line in findings.splitlines() if line.endswith("[clang-diagnostic-error]"))
    if not errors or len(batch) == 1:
        return findings
    # Files that compile alone may clash in one unit, for example over a private name. Those with errors are set apart.
    apart = [name for name in batch if f"/{name}:" in errors]
    if len(apart) in (0, len(batch)):
        apart = batch[:len(batch) // 2]
    return "".join(check_batch(part, flags, build) for part in (apart, [name for name in batch if name not in apart]))


def check(names: list[str], build: Path) -> bool:
    """Prints clang-tidy's findings, and returns whether there were none."""
    clean = True
    with ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        jobs = [pool.submit(check_batch, batch, flags, build)
                for batch, flags in batches(names, flags_of_sources(build))]
        for job in jobs:
            findings = job.result()
            print(findings, end="", flush=True)
            clean = clean and not findings
    return clean
