// SPDX-License-Identifier: Apache-2.0
// Finds the function whose place one of libomig.so has taken. That happens at its first use, because most programs use
// few of them, and may be in a signal handler or between fork and exec. So it reads the loaded objects' own tables.
// dlsym would take the loader's lock, and discard the message that the program is about to get from dlerror.
#pragma once

namespace omig {

// Returns the path at which the loader has found libomig.so, or null.
const char* loaded_path();

// Assembly code relies on the address being the first field.
class NextSymbol {
 public:
  explicit constexpr NextSymbol(const char* name) : name_(name) {}

  // It is null if no later object has the function.
  void* address() {
    void* const known = __atomic_load_n(&address_, __ATOMIC_ACQUIRE);
    return known != nullptr ? known : look_up();
  }

  // Returns false if another library wraps the function too, which must then see every call.
  bool is_glibcs() { return address() != nullptr && __atomic_load_n(&is_glibcs_, __ATOMIC_RELAXED); }

 private:
  [[gnu::cold]] void* look_up();

  void* address_ = nullptr;
  const char* name_;
  bool is_glibcs_ = false;
};

template <typename Function>
struct Next : NextSymbol {
  using NextSymbol::NextSymbol;

  Function* get() { return reinterpret_cast<Function*>(address()); }
};

}  // namespace omig
