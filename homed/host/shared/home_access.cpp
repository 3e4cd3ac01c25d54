// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/home_access.h"

namespace omig::host {

bool load_at_home(Deputy& home, u64 address, std::span<u8> bytes) {
  return home.call(wire::kAccessCall, {wire::Access::load, address, bytes.size(), 0, Argument::out(bytes)}) == 0;
}

bool store_at_home(Deputy& home, u64 address, std::span<const u8> bytes) {
  return home.call(wire::kAccessCall, {wire::Access::store, address, bytes.size(), Argument::in(bytes)}) == 0;
}

bool update_at_home(Deputy& home, wire::Access operation, u64 address, std::span<const u8> operands,
                    std::span<u8> before) {
  return home.call(wire::kAccessCall,
                   {operation, address, before.size(), Argument::in(operands), Argument::out(before)}) == 0;
}

}  // namespace omig::host
