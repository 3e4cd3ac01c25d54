// SPDX-License-Identifier: Apache-2.0
// Finds the function whose place one of libomig.so has taken.
#pragma once

// NOLINTBEGIN(bugprone-reserved-identifier,readability-identifier-naming): These are the C library's names.
extern "C" {
[[gnu::weak]] void* dlsym(void* handle, const char* name);
[[gnu::weak]] void* dlvsym(void* handle, const char* name, const char* version);
[[gnu::weak]] void* __libc_dlopen_mode(const char* file, int mode);
[[gnu::weak]] void* __libc_dlsym(void* handle, const char* name);
}
// NOLINTEND(bugprone-reserved-identifier,readability-identifier-naming)

namespace omig {

// Only our constructor may use dlsym freely. Elsewhere it would discard the message that the program is about to get
// from dlerror, and wait for a thread that is inside dlopen and may be waiting for this one.
inline bool is_in_constructor;

// Reads the loaded objects' own tables. Returns null if they are unusual, or the loader is not glibc's.
void* find_without_loader(const char* name);

// Before glibc 2.36, dlsym finds the oldest version of a function.
template <typename Function>
void find_next(Function* function, const char* name, const char* version = nullptr) {
  void* const next = reinterpret_cast<void*>(-1L);
  void* found = is_in_constructor ? nullptr : find_without_loader(name);
  if (found == nullptr && version != nullptr && dlvsym != nullptr) found = dlvsym(next, name, version);
  if (found == nullptr && dlsym != nullptr) found = dlsym(next, name);
  // Before glibc 2.34, a program without libdl has no dlsym. Exactly those releases export these two.
  constexpr int kLazyNoLoad = 5;
  if (found == nullptr && dlsym == nullptr && __libc_dlsym != nullptr)
    found = __libc_dlsym(__libc_dlopen_mode("libc.so.6", kLazyNoLoad), name);
  *function = reinterpret_cast<Function>(found);
}

// Asking for a version skips other wrappers, and not asking may find glibc's obsolete function.
template <typename Function>
void find_next_current(Function* function, const char* name, const char* version) {
  Function next = nullptr, obsolete = nullptr;
  find_next(&next, name);
  find_next(&obsolete, name, "GLIBC_2.2.5");
  if (next == obsolete) find_next(&next, name, version);
  *function = next;
}

// Another library's constructor may call a wrapper before ours has run, so this looks the function up at need.
template <typename Function>
struct Next {
  const char* const name;
  Function* function = nullptr;
  bool is_looked_up = false;

  Function* get() {
    if (!__atomic_load_n(&is_looked_up, __ATOMIC_ACQUIRE)) {
      find_next(&function, name);
      __atomic_store_n(&is_looked_up, true, __ATOMIC_RELEASE);
    }
    return function;
  }
};

}  // namespace omig
