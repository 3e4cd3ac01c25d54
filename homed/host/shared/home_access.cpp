// SPDX-License-Identifier: Apache-2.0
#include "homed/host/shared/home_access.h"

namespace omig::host {

DeputyCall load_call(u64 address, std::span<u8> bytes) {
  return {wire::kAccessCall, {wire::Access::load, address, bytes.size(), 0, Argument::out(bytes)}};
}

DeputyCall store_call(u64 address, std::span<const u8> bytes) {
  return {wire::kAccessCall, {wire::Access::store, address, bytes.size(), Argument::in(bytes)}};
}

DeputyCall update_call(wire::Access operation, u64 address, std::span<const u8> operands, std::span<u8> before) {
  return {wire::kAccessCall, {operation, address, before.size(), Argument::in(operands), Argument::out(before)}};
}

bool access_at_home(Deputy& home, const DeputyCall& call) { return home.execute(call.nr, call.arguments) == 0; }

bool load_at_home(Deputy& home, u64 address, std::span<u8> bytes) {
  return access_at_home(home, load_call(address, bytes));
}

bool store_at_home(Deputy& home, u64 address, std::span<const u8> bytes) {
  return access_at_home(home, store_call(address, bytes));
}

}  // namespace omig::host
