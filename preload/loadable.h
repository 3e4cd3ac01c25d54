// SPDX-License-Identifier: Apache-2.0
// Takes libomig.so out of LD_PRELOAD for a program whose loader would only complain about it: a 32-bit program, or one
// that cannot reach the library, as after chroot. This header is freestanding.
#pragma once

#include "preload/engine/sys.h"

namespace omig {

inline constexpr int kCurrentDirectory = -100;  // AT_FDCWD
inline constexpr u64 kLongestPath = 4096;

// Returns what follows the prefix, or null.
inline const char* behind_prefix(const char* text, const char* prefix) {
  for (; *prefix != 0; ++text, ++prefix)
    if (*text != *prefix) return nullptr;
  return text;
}

// Where an environment's LD_PRELOAD names libomig.so.
struct PreloadEntry {
  u64 index = 0;  // This is the variable's place in the environment.
  u64 begin = 0;  // These are offsets in the variable's text. They are equal if there is no such entry.
  u64 end = 0;

  bool exists() const { return begin != end; }
};

inline constexpr u64 kPreloadPrefixBytes = sizeof "LD_PRELOAD=" - 1;

enum class PreloadName { absolute, bare };

inline PreloadEntry find_preload_entry(const char* const* environment, PreloadName kind = PreloadName::absolute) {
  constexpr u64 kNameBytes = sizeof "/libomig.so" - 1;
  for (u64 i = 0; environment != nullptr && environment[i] != nullptr; ++i) {
    const char* const text = environment[i];
    if (behind_prefix(text, "LD_PRELOAD=") == nullptr) continue;
    for (u64 begin = kPreloadPrefixBytes, end = begin;; ++end) {
      if (text[end] != 0 && text[end] != ':' && text[end] != ' ') continue;
      if (kind == PreloadName::bare ? behind_prefix(text + begin, "libomig.so") == text + end
                                    : text[begin] == '/' && end - begin >= kNameBytes &&
                                          behind_prefix(text + end - kNameBytes, "/libomig.so") != nullptr)
        return {i, begin, end};
      if (text[end] == 0) break;
      begin = end + 1;
    }
  }
  return {};
}

// Edits the list and the variable's text in place. A variable that names nothing else is removed.
inline void remove_preload_entry(char** environment, PreloadEntry entry) {
  char* const text = environment[entry.index];
  if (text[entry.end] != 0) {
    for (u64 from = entry.end + 1; (text[entry.begin++] = text[from++]) != 0;) {
    }
  } else if (entry.begin > kPreloadPrefixBytes) {
    text[entry.begin - 1] = 0;
  } else {
    for (u64 i = entry.index; environment[i] != nullptr; ++i) environment[i] = environment[i + 1];
  }
}

inline bool is_readable(const char* path) { return engine::sys(__NR_access, engine::addr(path), 4) == 0; }

// Without this loader no 32-bit program looks at LD_PRELOAD, so nothing needs to be opened.
inline bool has_32_bit_loader() { return is_readable("/lib/ld-linux.so.2"); }

// Returns how many bytes it has read from the start of a regular file. An empty path stands for `directory` itself.
inline long read_start(int directory, const char* path, char* bytes, u64 count) {
  using engine::addr, engine::sys;
  constexpr u64 kEmptyPath = 0x1000;
  constexpr u64 kNonblockCloexec = 04000 | 02000000;
  constexpr u64 kModeWord = 3;
  u64 status[18];  // NOLINT(modernize-avoid-c-arrays): This is a struct stat, and there is no library here.
  const auto at = static_cast<u64>(directory);
  if (sys(__NR_newfstatat, at, addr(path), addr(status), kEmptyPath) != 0 || (status[kModeWord] & 0170000) != 0100000)
    return 0;
  if (*path == 0) return sys(__NR_pread64, at, addr(bytes), count, 0);
  const long fd = sys(__NR_openat, at, addr(path), kNonblockCloexec);
  if (engine::failed(fd)) return 0;
  const long got = sys(__NR_read, static_cast<u64>(fd), addr(bytes), count);
  sys(__NR_close, static_cast<u64>(fd));
  return got;
}

// Returns true for a 32-bit program, and for a script whose interpreter is one.
inline bool is_32_bit(int directory, const char* path) {
  char start[256];  // NOLINT(modernize-avoid-c-arrays)
  long got = read_start(directory, path, start, sizeof start - 1);
  if (got > 2 && start[0] == '#' && start[1] == '!') {
    start[got] = 0;
    char* interpreter = start + 2;
    while (*interpreter == ' ' || *interpreter == '\t') ++interpreter;
    char* end = interpreter;
    while (static_cast<unsigned char>(*end) > ' ') ++end;
    *end = 0;
    got = read_start(kCurrentDirectory, interpreter, start, sizeof start - 1);
  }
  return got > 4 && behind_prefix(start, "\177ELF\1") != nullptr;
}

// The same for the program that execvp would find.
inline bool is_32_bit_command(const char* command, const char* const* environment) {
  u64 length = 0;
  for (; command[length] != 0; ++length)
    if (command[length] == '/') return is_32_bit(kCurrentDirectory, command);
  const char* list = nullptr;
  for (; list == nullptr && environment != nullptr && *environment != nullptr; ++environment)
    list = behind_prefix(*environment, "PATH=");
  if (list == nullptr) list = "/bin:/usr/bin";
  char path[kLongestPath];  // NOLINT(modernize-avoid-c-arrays)
  for (;; ++list) {
    u64 at = 0;
    for (; *list != 0 && *list != ':'; ++list)
      if (at < kLongestPath) path[at++] = *list;
    if (at + length + 2 <= kLongestPath) {
      if (at != 0) path[at++] = '/';
      for (u64 i = 0; i <= length; ++i) path[at + i] = command[i];
      if (engine::sys(__NR_access, engine::addr(path), 1) == 0) return is_32_bit(kCurrentDirectory, path);
    }
    if (*list == 0) return false;
  }
}

// Prepares an environment, which must be writable, for the execution of this program.
inline void drop_unloadable_library(int directory, const char* path, char** environment) {
  const PreloadEntry entry = find_preload_entry(environment);
  if (!entry.exists()) return;
  char* const text = environment[entry.index];
  const char separator = text[entry.end];
  text[entry.end] = 0;
  const bool is_reachable = is_readable(text + entry.begin);
  text[entry.end] = separator;
  if (!is_reachable || (has_32_bit_loader() && is_32_bit(directory, path))) remove_preload_entry(environment, entry);
}

}  // namespace omig
