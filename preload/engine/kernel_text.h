// SPDX-License-Identifier: Apache-2.0
// Reads the text files of /proc and /sys without a C library.
#pragma once

#include "preload/engine/state.h"

namespace omig::engine {

// Calls `visit` with the beginning of each line, until that returns false. Returns false if the file cannot be read.
template <typename Visit>
bool for_each_line(const char* path, const Visit& visit) {
  constexpr u64 kCloseOnExec = 02000000;
  const RoomForOurs room;
  const long fd = sys(__NR_open, addr(path), kCloseOnExec);
  if (fd < 0) return false;
  char chunk[1024] = {}, line[512] = {};
  u64 length = 0;
  long got = 0;
  for (bool goes_on = true; goes_on && (got = sys(__NR_read, fd, addr(chunk), sizeof chunk)) > 0;) {
    for (long i = 0; goes_on && i < got; ++i) {
      if (length + 1 < sizeof line) line[length++] = chunk[i];
      if (chunk[i] != '\n') continue;
      line[length] = 0;
      length = 0;
      goes_on = visit(line);
    }
  }
  sys(__NR_close, fd);
  return got >= 0;
}

// Returns what follows the first occurrence of `word`, or null.
inline const char* behind(const char* text, const char* word) {
  for (; *text != 0; ++text) {
    u64 same = 0;
    while (word[same] != 0 && text[same] == word[same]) ++same;
    if (word[same] == 0) return text + same;
  }
  return nullptr;
}

inline u64 number_at(const char* text, u64 base) {
  u64 number = 0;
  while (text != nullptr && *text == ' ') ++text;
  for (; text != nullptr && ((*text >= '0' && *text <= '9') || (*text >= 'a' && *text <= 'f')); ++text)
    number = number * base + (*text <= '9' ? *text - '0' : *text - 'a' + 10);
  return number;
}

}  // namespace omig::engine
