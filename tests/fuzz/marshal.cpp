// SPDX-License-Identifier: Apache-2.0
// A hostile guest's call as its host takes it apart: any number, arguments and memory; and any answer to it, for the
// guest can write to its deputy's link.
#include "lib/syscalls/marshal.h"

#include "tests/fuzz/fuzz.h"

namespace {

const omig::fuzz::Goals goals{"call"};

using namespace omig;

// Two pages, at addresses that are easy to guess.
class SmallGuest final : public syscalls::Memory {
 public:
  explicit SmallGuest(std::span<const u8> content) : bytes_(content.begin(), content.end()) {
    bytes_.resize(2 * kPageSize);
  }
  bool read(GuestAddr from, void* to, u64 count) override {
    const u8* const place = find(from, count);
    if (place != nullptr) std::copy_n(place, count, static_cast<u8*>(to));
    return place != nullptr;
  }
  bool write(GuestAddr to, const void* from, u64 count) override {
    u8* const place = find(to, count);
    if (place != nullptr) std::copy_n(static_cast<const u8*>(from), count, place);
    return place != nullptr;
  }

 private:
  u8* find(GuestAddr at, u64 count) {
    const u64 offset = count == 0 ? 0 : at.value - kPageSize;
    return offset <= bytes_.size() && count <= bytes_.size() - offset ? bytes_.data() + offset : nullptr;
  }
  std::vector<u8> bytes_;
};

// Else the deputy would end the link, and the program with it.
void claim_well_formed(const syscalls::Bytes& message) {
  fuzz::Bytes bytes(message.data(), message.size());
  CLAIM(bytes.take<wire::Frame>().bytes == message.size() - sizeof(wire::Frame));
  const auto call = bytes.take<wire::Call>();
  CLAIM(call.in_bytes <= call.scratch_bytes);
  for (u32 i = 0; i < call.relocs; ++i) {
    const auto reloc = bytes.take<wire::Reloc>();
    CLAIM(reloc.target <= call.scratch_bytes);
    CLAIM(reloc.where < 6 || (reloc.where ^ wire::kRelocScratch) + sizeof(u64) <= call.scratch_bytes);
  }
  for (u32 i = 0; i < call.outs; ++i) {
    const auto out = bytes.take<wire::Out>();
    CLAIM(u64{out.offset} + out.bytes <= call.scratch_bytes);
  }
  CLAIM(bytes.rest().size() == call.in_bytes);
}

}  // namespace

int LLVMFuzzerTestOneInput(const u8* data, size_t size) {
  fuzz::Bytes bytes(data, size);
  const syscalls::Row* const row = syscalls::find(bytes.take<u16>() % 512);
  if (row == nullptr) return 0;
  const auto args = bytes.take<std::array<u64, 6>>();
  const wire::Reply reply{.ret = bytes.take<i64>()};
  const size_t output_at = bytes.take<u16>();
  SmallGuest guest(bytes.rest());
  // What was in the host's buffer before must not travel.
  syscalls::Prepared calls[2];
  for (const u8 before : {0, 1}) {
    calls[before].message.resize(4 * kPageSize);
    memset(calls[before].message.data(), before, 4 * kPageSize);
    if (gather(*row, args.data(), guest, &calls[before]) != syscalls::Gathered::ready) return 0;
  }
  goals.reached("call");
  CLAIM(calls[0].message == calls[1].message);
  claim_well_formed(calls[0].message);
  const long value = scatter(calls[0], reply, bytes.rest().subspan(std::min(output_at, bytes.rest().size())), guest);
  CLAIM(value == reply.ret || value == -EFAULT);
  return 0;
}
