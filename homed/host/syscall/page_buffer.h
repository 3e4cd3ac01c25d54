// SPDX-License-Identifier: Apache-2.0
// Many small reads of neighbouring bytes in a guest, as for the arguments of exec, cost one system call for each page.
#pragma once

#include <array>
#include <cstring>
#include <optional>

#include "lib/syscalls/marshal.h"

namespace omig::host {

// It keeps the page that was read last, so it must not outlive the call that it serves.
class PageBuffer final : public syscalls::Memory {
 public:
  explicit PageBuffer(syscalls::Memory& memory) : memory_(memory) {}

  bool read(GuestAddr from, void* to, u64 bytes) override {
    const u64 page = page_down(from.value), offset = from.value - page;
    if (bytes > kPageSize - offset) return memory_.read(from, to, bytes);
    if (kept_ != page) {
      kept_.reset();
      if (!memory_.read(GuestAddr{page}, bytes_.data(), kPageSize)) return false;
      kept_ = page;
    }
    std::memcpy(to, bytes_.data() + offset, bytes);
    return true;
  }

  bool write(GuestAddr to, const void* from, u64 bytes) override {
    kept_.reset();
    return memory_.write(to, from, bytes);
  }

 private:
  syscalls::Memory& memory_;
  std::optional<u64> kept_;
  std::array<u8, kPageSize> bytes_{};
};

}  // namespace omig::host
