// SPDX-License-Identifier: Apache-2.0
// What takes longest to read in a test program, for precompiling. No source file includes this.
#include <atomic>
