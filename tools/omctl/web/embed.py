#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Prints the C++ source that holds the page's files. Usage: embed.py FILE..."""
import sys
from pathlib import Path

TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml"}
BYTES_PER_LINE = 64


def literal(content: bytes) -> str:
    lines = (content[at:at + BYTES_PER_LINE] for at in range(0, len(content), BYTES_PER_LINE))
    return "\n".join('"' + "".join(f"\\{byte:03o}" for byte in line) + '"' for line in lines)


def main() -> None:
    print('#include "tools/omctl/web/assets.h"\n\nnamespace omig::web {\n\nconstexpr Asset kAssets[] = {')
    for path in map(Path, sys.argv[1:]):
        content = path.read_bytes()
        print(f'{{"{path.name}", "{TYPES[path.suffix]}; charset=utf-8", {{\n{literal(content)}, {len(content)}}}}},')
    print("};\n\nstd::span<const Asset> assets() { return kAssets; }\n\n}  // namespace omig::web")


if __name__ == "__main__":
    main()
