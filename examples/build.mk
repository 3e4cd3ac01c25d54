# SPDX-License-Identifier: Apache-2.0
# A build of many short compiler runs: omig's own system-call table, compiled into the current directory.
#
#   make -j8 -f examples/build.mk
ROOT := $(dir $(abspath $(lastword $(MAKEFILE_LIST))))..
SOURCES := $(wildcard $(ROOT)/lib/syscalls/*.cpp)
OBJECTS := $(subst /,-,$(SOURCES:$(ROOT)/%.cpp=%.o))

checksums: $(OBJECTS)
	sha256sum $^ >$@

.SECONDEXPANSION:
%.o: $(ROOT)/$$(subst -,/,%).cpp
	$(CXX) -std=c++23 -O0 -I$(ROOT) -c $< -o $@
