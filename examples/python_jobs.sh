#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# python_jobs.sh [JOBS [AT_ONCE]]: many short Python programs with imports, as xargs runs them. The checksum of their
# results is the same wherever they run.
seq "${1:-32}" | xargs -P"${2:-8}" -n1 python3 -c '
import decimal, email.message, json, logging, sqlite3, sys, unittest
job = int(sys.argv[1])
print(json.dumps([job, sum(i * i % job for i in range(2_000_000))]))' | sort | sha256sum
